CREATE TABLE `goods` (`id` integer PRIMARY KEY);--> statement-breakpoint
CREATE TABLE `shops` (`id` integer PRIMARY KEY);--> statement-breakpoint
CREATE TABLE `steps` (`done` text, `shop` integer REFERENCES `shops` ON DELETE cascade);--> statement-breakpoint
INSERT INTO `shops` VALUES (1);--> statement-breakpoint
INSERT INTO `steps` VALUES ('a', 1);
