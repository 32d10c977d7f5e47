//! The types of the adapted interfaces, generated from their makers' WIT. The `async` versions have the same ones.

pub(crate) use self::fermyon::spin::redis_types as redis_1;
pub(crate) use self::fermyon::spin_cron::cron_types as cron;
pub(crate) use self::fermyon::spin2_0_0::{key_value, llm, mqtt, redis, variables};
pub(crate) use self::wasmcloud::messaging::types::BrokerMessage;
pub(crate) use self::wasmcloud::secrets0_1_0_draft::store as secrets;

wasmtime::component::bindgen!({
    path: "wit",
    interfaces: "
        import fermyon:spin/key-value@2.0.0;
        import fermyon:spin/llm@2.0.0;
        import fermyon:spin/mqtt@2.0.0;
        import fermyon:spin/redis@2.0.0;
        import fermyon:spin/variables@2.0.0;
        import fermyon:spin/redis-types;
        import fermyon:spin-cron/cron-types@2.0.0;
        import wasmcloud:messaging/types@0.2.0;
        import wasmcloud:secrets/store@0.1.0-draft;
    ",
});

/// The function that a component for Spin's cron trigger exports, outside any interface.
pub(crate) const CRON_HANDLER: &str = "handle-cron-event";
