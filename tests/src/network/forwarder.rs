//! Carries Ethernet frames between two TAP devices with a rate, a delay and loss. Not every kernel has netem.

use std::ffi::{c_int, c_ulong};
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::os::fd::{AsRawFd as _, RawFd};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use super::Namespace;

const ETHERNET_HEADER_BYTES: usize = 14;

/// The largest frame. A TAP device without offloads gets them already segmented.
const MAX_FRAME_BYTES: usize = 2048;

/// The properties of a line, which apply to each direction separately. The default is a perfect line.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Shape {
    /// The rate of IP packets in kbit/s, or `None` for no limit.
    pub kbit: Option<u32>,
    /// The round-trip time of the idle line.
    pub round_trip: Duration,
    /// The share of packets that are lost, from 0 to 1.
    pub loss: f64,
    /// The longest time for which a packet waits for a busy line. Further packets are dropped.
    pub queue: Duration,
    /// The seed that selects the lost packets.
    pub seed: u64,
}

/// The threads of one shaped line. They end when its devices are deleted with their namespace.
#[derive(Debug)]
pub(super) struct Forwarder {
    shape: Arc<Mutex<Shape>>,
}

/// The state of one direction.
struct Schedule {
    /// The time at which the line has sent all queued packets.
    idle_at: Instant,
    /// The number of the next random draw.
    draws: u64,
}

impl Default for Shape {
    fn default() -> Self {
        let queue = Duration::from_millis(500);
        Self { kbit: None, round_trip: Duration::ZERO, loss: 0.0, queue, seed: 1 }
    }
}

impl Shape {
    /// A line with this rate, round trip and loss.
    pub fn new(kbit: u32, round_trip_millis: u64, loss_percent: u8) -> Self {
        Self {
            kbit: Some(kbit),
            round_trip: Duration::from_millis(round_trip_millis),
            loss: f64::from(loss_percent) / 100.0,
            ..Self::default()
        }
    }
}

impl Forwarder {
    /// Creates the TAP devices `names` in `namespace`, and connects them.
    pub(super) fn start(namespace: &Namespace, names: [&str; 2], shape: Shape) -> Self {
        let [one, other] = namespace.enter(|| names.map(|name| Arc::new(open_tap(name))));
        let shape = Arc::new(Mutex::new(shape));
        carry(Arc::clone(&one), Arc::clone(&other), Arc::clone(&shape), 0);
        carry(other, one, Arc::clone(&shape), 1 << 32);
        Self { shape }
    }

    /// Applies `shape` to all further packets.
    pub(super) fn reshape(&self, shape: Shape) {
        *self.shape.lock().unwrap() = shape;
    }
}

impl Schedule {
    /// The arrival time of a packet that is sent `now`, or `None` if it is dropped.
    fn arrival(&mut self, shape: &Shape, now: Instant, bytes: usize) -> Option<Instant> {
        let start = self.idle_at.max(now);
        if start - now > shape.queue {
            return None;
        }
        let micros = shape.kbit.map_or(0, |kbit| bytes as u64 * 8000 / u64::from(kbit));
        self.idle_at = start + Duration::from_micros(micros);
        self.draws += 1;
        let draw = crate::seeds::mix(crate::seeds::mix(shape.seed).wrapping_add(self.draws));
        let is_lost = (draw as f64) < shape.loss * u64::MAX as f64;
        (!is_lost).then(|| self.idle_at + shape.round_trip / 2)
    }
}

/// Starts the two threads of one direction: one schedules the frames, and the other delivers them in order.
fn carry(from: Arc<File>, to: Arc<File>, shape: Arc<Mutex<Shape>>, draws: u64) {
    let (in_flight, arriving) = mpsc::channel::<(Instant, Vec<u8>)>();
    let delayed = Arc::clone(&to);
    thread::spawn(move || {
        for (due, frame) in arriving {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            // An error means that the line is unplugged.
            let _ = (&*delayed).write(&frame);
        }
    });
    thread::spawn(move || {
        let mut schedule = Schedule { idle_at: Instant::now(), draws };
        let mut buffer = [0; MAX_FRAME_BYTES];
        while let Ok(length) = (&*from).read(&mut buffer) {
            let (frame, shape) = (&buffer[..length], *shape.lock().unwrap());
            let bytes = length.saturating_sub(ETHERNET_HEADER_BYTES);
            if is_address_resolution(frame) {
                let _ = (&*to).write(frame);
            } else if let Some(due) = schedule.arrival(&shape, Instant::now(), bytes) {
                let _ = in_flight.send((due, frame.to_vec()));
            }
        }
    });
}

/// Whether `frame` is ARP or ICMPv6. On a real line, the next router answers those at once.
fn is_address_resolution(frame: &[u8]) -> bool {
    matches!(frame.get(12..21), Some([0x08, 0x06, ..] | [0x86, 0xdd, .., 58]))
}

#[allow(unsafe_code, reason = "only an ioctl attaches a file to a TAP device")]
fn open_tap(name: &str) -> File {
    const TUNSETIFF: c_ulong = 0x4004_54ca;
    const IFF_TAP_NO_PI: u16 = 0x1002;
    unsafe extern "C" {
        fn ioctl(file: RawFd, request: c_ulong, ...) -> c_int;
    }
    let tap = File::options().read(true).write(true).open("/dev/net/tun");
    let tap = tap.expect("this kernel has TUN/TAP");
    // A `struct ifreq`: the name in 16 bytes, then the flags.
    let mut request = [0_u8; 40];
    request[..name.len()].copy_from_slice(name.as_bytes());
    request[16..18].copy_from_slice(&IFF_TAP_NO_PI.to_ne_bytes());
    // SAFETY: the file is open, and TUNSETIFF accesses only the 40 bytes of `request`.
    let status = unsafe { ioctl(tap.as_raw_fd(), TUNSETIFF, request.as_mut_ptr()) };
    assert_eq!(status, 0, "can't create {name}: {}", std::io::Error::last_os_error());
    tap
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_arrives_at_the_rate_of_the_line_until_its_queue_is_full() {
        let now = Instant::now();
        let mut schedule = Schedule { idle_at: now, draws: 0 };
        let mut send = || schedule.arrival(&Shape::new(64, 600, 0), now, 1600);
        let millis = [(); 4].map(|()| send().map(|due| (due - now).as_millis()));
        assert_eq!(millis, [Some(500), Some(700), Some(900), None]);
    }

    #[test]
    fn the_seed_selects_the_lost_packets() {
        let lost = |seed| {
            let now = Instant::now();
            let mut schedule = Schedule { idle_at: now, draws: 0 };
            let shape = Shape { loss: 0.05, seed, ..Shape::default() };
            (0..10_000).filter(|_| schedule.arrival(&shape, now, 100).is_none()).collect::<Vec<_>>()
        };
        assert!((420..580).contains(&lost(1).len()), "{}", lost(1).len());
        assert_eq!(lost(1), lost(1));
        assert_ne!(lost(1), lost(2));
    }
}
