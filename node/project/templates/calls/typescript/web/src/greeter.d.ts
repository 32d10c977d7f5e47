// The other component's interface, as defined in `wit/greeter.wit`.

declare module "app:greeter/greeting" {
  export function greet(name: string): string;
}
