PRAGMA foreign_keys=OFF;--> statement-breakpoint
CREATE TABLE `__new_goods` (`id` integer PRIMARY KEY NOT NULL);--> statement-breakpoint
INSERT INTO `__new_goods`("id") SELECT "id" FROM `goods`;--> statement-breakpoint
DROP TABLE `goods`;--> statement-breakpoint
ALTER TABLE `__new_goods` RENAME TO `goods`;--> statement-breakpoint
PRAGMA foreign_keys=ON;--> statement-breakpoint
CREATE TABLE `__new_shops` (`id` integer PRIMARY KEY NOT NULL);--> statement-breakpoint
INSERT INTO `__new_shops`("id") SELECT "id" FROM `shops`;--> statement-breakpoint
DROP TABLE `shops`;--> statement-breakpoint
ALTER TABLE `__new_shops` RENAME TO `shops`;--> statement-breakpoint
UPDATE steps SET done = done || 'b';
