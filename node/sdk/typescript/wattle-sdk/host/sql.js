export { Connection, Transaction } from "wattle:sql/database@0.1.0";
