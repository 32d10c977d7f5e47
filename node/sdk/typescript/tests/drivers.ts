// Drizzle and Kysely, on the fakes and on a node.

import { drizzle } from "#wattle/drizzle";
import { dialect } from "#wattle/kysely";
import * as sql from "#wattle/sql";
import { eq, relations } from "drizzle-orm";
import { integer, sqliteTable, text } from "drizzle-orm/sqlite-core";
import { type Generated, Kysely } from "kysely";
import { equal, rejects } from "./expect.ts";

const plants = sqliteTable("plants", { id: integer().primaryKey(), name: text().notNull() });
const ovens = sqliteTable("ovens", { id: integer().primaryKey(), plant: integer().notNull(), hot: integer({ mode: "boolean" }) });
const ofOvens = relations(ovens, ({ one }) => ({ site: one(plants, { fields: [ovens.plant], references: [plants.id] }) }));

interface Tables {
  plants: { id: Generated<number>; name: string };
  ovens: { id: number; plant: number };
}

// Top-level code runs during the build, and before the fakes are reset.
const orm = drizzle({ database: "drizzle", schema: { plants, ovens, ofOvens } });
const builder = new Kysely<Tables>({ dialect: dialect("kysely") });

function createTables(database: string): void {
  sql.open(database).execute("CREATE TABLE plants (id INTEGER PRIMARY KEY, name TEXT NOT NULL UNIQUE)");
  sql.open(database).execute("CREATE TABLE ovens (id INTEGER PRIMARY KEY, plant INTEGER NOT NULL, hot BOOLEAN)");
}

export const drivers = {
  async drizzle() {
    createTables("drizzle");
    const [north, oven] = [
      { id: 1, name: "north" },
      { id: 7, plant: 1, hot: true },
    ];
    equal(await orm.insert(plants).values({ name: "north" }).returning(), [north]);
    await orm.insert(ovens).values(oven);
    equal(await orm.select().from(ovens).innerJoin(plants, eq(plants.id, ovens.plant)), [{ ovens: oven, plants: north }]);
    equal(await orm.query.ovens.findFirst({ with: { site: true } }), { ...oven, site: north });
    equal(await orm.select().from(plants).where(eq(plants.id, 2)).get(), undefined);

    const add = (to: Pick<typeof orm, "insert">, name: string) => to.insert(plants).values({ name });
    await Promise.all([
      rejects("Rollback", () => orm.transaction(async (tx) => [await add(tx, "abandoned"), tx.rollback()])),
      orm.transaction(async (tx) => {
        await rejects("Rollback", () => tx.transaction(async (inner) => [await add(inner, "undone"), inner.rollback()]));
        await add(tx, "south");
      }),
    ]);
    await rejects("constraint", () => orm.batch([add(orm, "batched"), add(orm, "north")]));
    equal(
      (await orm.select().from(plants).orderBy(plants.id)).map(({ name }) => name),
      ["north", "south"],
    );

    await orm.transaction(async (tx) => {
      await add(tx, "east");
      equal([await tx.$count(plants), (await orm.select().from(plants)).length], [3, 2]);
    });
    equal((await orm.select().from(plants)).length, 3);
  },

  async kysely() {
    createTables("kysely");
    const add = (to: Kysely<Tables>, name: string) => to.insertInto("plants").values({ name });
    equal(await add(builder, "north").returningAll().execute(), [{ id: 1, name: "north" }]);
    equal((await builder.insertInto("ovens").values({ id: 7, plant: 1 }).executeTakeFirst()).insertId, 7n);
    const joined = builder.selectFrom("ovens").innerJoin("plants", "plants.id", "ovens.plant");
    equal(await joined.select(["ovens.id", "plants.id as plantId"]).execute(), [{ id: 7, plantId: 1 }]);
    await rejects("name it with AS", () => joined.selectAll().execute());

    await Promise.all([
      rejects("constraint", () =>
        builder.transaction().execute(async (tx) => [await add(tx, "abandoned").execute(), await add(tx, "north").execute()]),
      ),
      add(builder, "south").execute(),
    ]);
    const started = await builder.startTransaction().execute();
    const saved = await started.savepoint("a").execute();
    await add(saved, "undone").execute();
    await saved.rollbackToSavepoint("a").execute();
    equal((await started.updateTable("plants").set({ name: "west" }).where("name", "=", "south").executeTakeFirst()).numUpdatedRows, 1n);
    await started.commit().execute();
    equal(
      (await builder.selectFrom("plants").select("name").orderBy("id").execute()).map(({ name }) => name),
      ["north", "west"],
    );
  },
};
