//! A stand-in between real sockets: its order, its limits, and clients that give up.

use catalog::relay::Instance;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::LocalSet;

use super::*;

const LONG: Duration = Duration::from_secs(60);
const SHORT: Duration = Duration::from_millis(50);
/// An eighth of the relay's files.
const PLACES: u8 = 32;

struct Bench {
    stand_ins: StandIns,
    server: TcpListener,
}

impl Bench {
    fn set(&mut self, limit: Duration, is_holding: bool, has_instance: bool) {
        let entry = StandIn {
            limit,
            is_holding,
            instance: has_instance.then(String::new),
        };
        self.stand_ins.set([(&String::new(), &entry)].into_iter());
    }

    async fn send(&self, byte: u8) -> TcpStream {
        let port = self.stand_ins.states()[""].port;
        let mut client = TcpStream::connect((Ipv4Addr::LOCALHOST, port))
            .await
            .unwrap();
        client.write_u8(byte).await.unwrap();
        client
    }

    /// Answers the next connection that has a byte, and returns that.
    async fn echo(&self) -> u8 {
        loop {
            let (mut socket, _) = self.server.accept().await.unwrap();
            if let Ok(byte) = socket.read_u8().await {
                socket.write_u8(byte).await.unwrap();
                return byte;
            }
        }
    }
}

async fn check(test: impl AsyncFnOnce(Bench)) {
    let budget = Budget::new(8 * usize::from(PLACES));
    let instances = Rc::new(Instances::new(Rc::clone(&budget)));
    let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let instance = Instance {
        address: server.local_addr().unwrap(),
        process: None,
    };
    instances.set([(&String::new(), &instance)].into_iter());
    let stand_ins = StandIns::new(instances, budget);
    let test = timeout(LONG / 2, test(Bench { stand_ins, server }));
    LocalSet::new().run_until(test).await.unwrap();
}

#[tokio::test]
async fn of_ten_thousand_clients_the_first_wait_and_arrive_once_unless_they_have_left() {
    check(async |mut bench| {
        bench.set(LONG, true, true);
        let mut clients = Vec::new();
        for byte in 0..PLACES {
            clients.push((byte, bench.send(byte).await));
        }
        for _ in u32::from(PLACES)..10_000 {
            assert!(bench.send(u8::MAX).await.read_u8().await.is_err());
        }
        clients.retain(|(byte, _)| byte % 3 != 0);
        bench.set(LONG, false, true);
        let mut arrived = Vec::new();
        for _ in &clients {
            arrived.push(bench.echo().await);
        }
        for (at, (byte, client)) in clients.iter_mut().enumerate() {
            let found = arrived.iter().position(|one| one == byte).unwrap();
            assert!(found.abs_diff(at) < RELEASES_MAX, "{arrived:?}");
            assert_eq!(client.read_u8().await.unwrap(), *byte);
        }
        let _late = bench.send(PLACES).await;
        assert_eq!(bench.echo().await, PLACES);
    })
    .await;
}

#[tokio::test]
async fn no_connection_waits_after_one_has_reached_the_limit() {
    check(async |mut bench| {
        bench.set(SHORT, true, false);
        let started = Instant::now();
        assert!(bench.send(1).await.read_u8().await.is_err());
        assert!(started.elapsed() >= SHORT && bench.stand_ins.states()[""].is_overdue);
        bench.set(LONG, true, false);
        assert!(bench.send(2).await.read_u8().await.is_err());
    })
    .await;
}

#[tokio::test]
async fn at_the_limit_a_running_instance_gets_the_connection() {
    check(async |mut bench| {
        bench.set(SHORT, true, true);
        let (started, _client) = (Instant::now(), bench.send(1).await);
        assert_eq!(bench.echo().await, 1);
        assert!(started.elapsed() >= SHORT);
    })
    .await;
}
