//! A fleet of two hosts in network namespaces, with a round trip of 30 ms and 1 % of the packets lost in each direction.
//! Not every kernel has netem, so socat wraps the packets in UDP, and a thread here delays and drops them.

use std::collections::VecDeque;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant};

use end_to_end::host::Host;
use end_to_end::net::Net;
use end_to_end::{http, wait};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::two_hosts::{Generator, Kind};
use crate::Result;
use crate::args::Args;
use crate::proxy::{BODY, HOST, Proxy, registration, write_backend};
use crate::report::{Figures, Metric};

const DELAY: Duration = Duration::from_millis(15);
const LOSS: f64 = 0.01;
/// The addresses of the tunnel's ends, which exist only in the two namespaces.
const ENDS: [&str; 2] = ["198.19.0.1", "198.19.0.2"];
const TUNNEL_PORT: u16 = 4000;
const BACKEND_PORT: u16 = 8000;

/// Sixteen clients that send POSTs.
pub(super) fn posts(args: &Args, proxy: Proxy) -> Result<Figures> {
    with_far_host(args, proxy, |front, duration| {
        let run = || Generator::start(front, Kind::Post, 16, duration, true)?.finish();
        run()?;
        Ok(run()?.1)
    })
}

/// Four clients that fetch 1 MB each, and the latency of four that send GETs meanwhile.
pub(super) fn beside_downloads(args: &Args, proxy: Proxy) -> Result<Figures> {
    with_far_host(args, proxy, |front, duration| {
        let run = || -> Result<Figures> {
            let large = Generator::start(front, Kind::Large, 4, duration, false)?;
            let (_, mut figures) =
                Generator::start(front, Kind::Get, 4, duration, true)?.finish()?;
            figures.insert(
                Metric::PerSecond,
                large.finish()?.0 / duration.as_secs_f64(),
            );
            Ok(figures)
        };
        run()?;
        run()
    })
}

fn with_far_host(
    args: &Args,
    proxy: Proxy,
    measure: impl Fn(SocketAddr, Duration) -> Result<Figures>,
) -> Result<Figures> {
    let proxy = match proxy {
        Proxy::Nginx => "nginx",
        Proxy::Haproxy => "haproxy",
        Proxy::Traefik | Proxy::Caddy => return Ok(Figures::new()),
    };
    let net = Net::new(2);
    let mut hosts = [0, 1].map(|member| Host::new(&net, member, &args.muster));
    let socket = Arc::new(UdpSocket::bind((net.outside(), 0))?);
    let via = socket.local_addr()?;
    let ends = [0, 1].map(|member| SocketAddr::from((net.address(member), TUNNEL_PORT)));
    let link = Arc::clone(&socket);
    std::thread::spawn(move || delay(&link, ends));
    let _tunnels = [0, 1].map(|at| {
        let tun = format!("TUN:{}/24,iff-up,iff-no-pi,tun-name=far", ENDS[at]);
        let udp = format!("UDP:{via},sourceport={TUNNEL_PORT},rcvbuf=4000000");
        let tunnel = hosts[at].spawn(&format!("socat {tun} {udp}"));
        wait::until("the tunnel, which needs socat", wait::LONG, || {
            hosts[at].try_run("ip link set far mtu 1400 up")
        });
        tunnel
    });
    let up = |at: usize| {
        let address = ENDS[at];
        format!("muster up --without=registrator --proxy {proxy} --fleet-address {address}")
    };
    hosts[0].start(&up(0));
    hosts[0].muster().wait_line("muster is up", wait::LONG);
    let token = hosts[0].try_run("muster invite --quiet")?;
    hosts[1].start(&format!("{} --node n --join {token}", up(1)));
    let config = write_backend(hosts[1].folder())?.replace("PORT", &BACKEND_PORT.to_string());
    std::fs::write(hosts[1].folder().join("backend.conf"), config)?;
    let _backend = hosts[1].spawn("nginx -p . -c backend.conf -g 'daemon off;'");
    hosts[1].muster().wait_line("muster is up", wait::LONG);
    let put = registration("z", HOST, ([127, 0, 0, 1], BACKEND_PORT).into());
    let (key, value) = (str::from_utf8(&put.key)?, str::from_utf8(&put.value)?);
    hosts[0].try_run(&format!("muster ctl put {key} '{value}'"))?;
    let front = hosts[0].front_end();
    wait::try_until("the route", wait::LONG, || {
        let body = http::get_from(front, HOST, "/")?.body;
        (body == BODY).then_some(()).ok_or(body)
    })?;
    // Lets the workers of earlier configurations end.
    std::thread::sleep(Duration::from_secs(1));
    measure(front, Duration::from_secs(args.seconds))
}

/// Passes each end's packets to the other, as long as anybody else holds the socket.
fn delay(socket: &Arc<UdpSocket>, ends: [SocketAddr; 2]) -> std::io::Result<()> {
    rustix::net::sockopt::set_socket_recv_buffer_size(socket, 4 << 20)?;
    socket.set_nonblocking(true)?;
    let (mut random, mut buffer) = (SmallRng::seed_from_u64(1), [0; 2048]);
    let mut queue = VecDeque::new();
    while Arc::strong_count(socket) > 1 {
        while let Ok((length, from)) = socket.recv_from(&mut buffer) {
            if !random.random_bool(LOSS) {
                let to = ends[usize::from(from == ends[0])];
                queue.push_back((Instant::now() + DELAY, to, buffer[..length].to_vec()));
            }
        }
        while let Some((_, to, packet)) = queue.pop_front_if(|one| one.0 <= Instant::now()) {
            // One more lost packet, if it fails.
            let _ = socket.send_to(&packet, to);
        }
        std::thread::sleep(Duration::from_micros(200));
    }
    Ok(())
}
