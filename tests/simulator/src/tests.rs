//! Each part of the simulation behaves like the real one.

use std::{
    fs::{self, File},
    io::{ErrorKind, Read, Write},
    net::{TcpListener, TcpStream},
    os::unix::fs::FileExt,
    sync::mpsc,
    thread::{self, sleep},
    time::{Duration, Instant},
};

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// Runs the calling test in its own process.
fn alone(test: impl FnOnce()) {
    if is_isolated() {
        return test();
    }
    let output = isolate(thread::current().name().unwrap()).output().unwrap();
    eprint!("{}", String::from_utf8_lossy(&output.stderr));
    assert!(String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"));
}

#[test]
#[should_panic = "needs its own process"]
fn a_simulation_refuses_to_run_beside_other_tests() {
    run(1, || ());
}

fn idle() -> u8 {
    loop {
        sleep(SECOND);
    }
}

#[test]
fn the_seed_decides_the_order_of_threads_and_their_random_numbers() {
    alone(|| {
        let race = |seed| {
            run(seed, || {
                let (sender, receiver) = mpsc::channel();
                thread::scope(|scope| {
                    for (number, sender) in vec![sender; 8].into_iter().enumerate() {
                        scope.spawn(move || sender.send((number, rand::random::<u64>())));
                    }
                });
                (Vec::from_iter(receiver), fingerprint())
            })
        };
        assert_eq!(race(1), race(1));
        let order = |seed| Vec::from_iter(race(seed).0.into_iter().map(|it| it.0));
        assert_ne!(order(1), order(2));
    });
}

#[test]
fn time_passes_only_while_all_threads_wait() {
    alone(|| {
        run(1, || {
            let (began, (sender, receiver)) = (Instant::now(), mpsc::channel());
            let late = thread::spawn(move || {
                sleep(3600 * SECOND);
                sender.send(())
            });
            assert!(receiver.recv_timeout(60 * SECOND).is_err());
            assert_eq!(began.elapsed(), 60 * SECOND);
            late.join().unwrap().unwrap();
            assert_eq!(began.elapsed(), 3600 * SECOND);
        });
    });
}

#[test]
fn a_crash_tears_only_what_was_not_synced() {
    alone(|| {
        let crash = |survival| {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join("file");
            run(1, || {
                let (machine, path) = (Machine::new(directory.path()), path.clone());
                machine.start(move || {
                    let mut file = File::create(path).unwrap();
                    file.write_all(&[1; 1 << 16]).unwrap();
                    file.sync_data().unwrap();
                    file.write_all_at(&[2; 1 << 16], 1 << 15).unwrap();
                    idle()
                });
                sleep(SECOND);
                let is_silent = false;
                machine.crash(Crash {
                    survival,
                    is_silent,
                });
            });
            fs::read(path).unwrap()
        };
        assert_eq!(crash(0.0), [1; 1 << 16]);
        assert_eq!(crash(1.0)[1 << 15..], [2; 1 << 16]);
        let torn = crash(0.5);
        assert_eq!(torn[..1 << 15], [1; 1 << 15]);
        let replaced = &torn[1 << 15..1 << 16];
        assert!(replaced.contains(&1) && replaced.contains(&2));
    });
}

#[test]
fn a_full_disk_lets_no_file_grow() {
    alone(|| {
        let directory = tempfile::tempdir().unwrap();
        let ending = run(1, || {
            let machine = Machine::new(directory.path());
            machine.start(|| {
                let mut file = File::create(machine.directory().join("file")).unwrap();
                file.write_all(b"old").unwrap();
                machine.set_free_space(0);
                assert_eq!(file.write(b"x").unwrap_err().kind(), ErrorKind::StorageFull);
                file.write_all_at(b"new", 0).unwrap();
                7
            });
            sleep(SECOND);
            machine.ending()
        });
        assert_eq!(ending, Some(Ending::Exited(7)));
    });
}

/// Returns a machine that sends `bytes` and then idles, and the connection on which they arrive.
fn sender(bytes: usize) -> (&'static Machine, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, machine) = (
        listener.local_addr().unwrap(),
        Machine::new("/none".as_ref()),
    );
    machine.start(move || {
        let mut socket = TcpStream::connect(address).unwrap();
        socket.write_all(&vec![0; bytes]).unwrap();
        idle()
    });
    (machine, listener.accept().unwrap().0)
}

#[test]
fn a_link_has_a_delay_and_a_rate() {
    alone(|| {
        run(1, || {
            let (machine, mut socket) = sender(128 << 10);
            change_link(Some(machine), None, |link| {
                (link.delay, link.rate) = (SECOND, Some(64 << 10));
            });
            socket.read_exact(&mut [0; 128 << 10]).unwrap();
            assert_eq!(elapsed().as_millis(), 3001);
        });
    });
}

#[test]
fn a_kill_closes_connections_and_a_power_cut_does_not() {
    alone(|| {
        run(1, || {
            for is_silent in [false, true] {
                let (machine, mut socket) = sender(0);
                let survival = 0.0;
                machine.crash(Crash {
                    survival,
                    is_silent,
                });
                assert_eq!(socket.read(&mut [0]).is_err(), is_silent);
                machine.start(idle);
                assert_eq!(socket.read(&mut [0]).unwrap(), 0);
            }
        });
    });
}

#[test]
fn a_crash_takes_back_a_rename_that_was_not_synced() {
    alone(|| {
        for (syncs, survival, expected) in
            [(false, 0.0, "old"), (false, 1.0, "new"), (true, 0.0, "new")]
        {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join("file");
            fs::write(&path, "old").unwrap();
            run(1, || {
                let (machine, path) = (Machine::new(directory.path()), path.clone());
                machine.start(move || {
                    let mut draft = tempfile::NamedTempFile::new_in(machine.directory()).unwrap();
                    draft.write_all(b"new").unwrap();
                    draft.persist(path).unwrap().sync_all().unwrap();
                    if syncs {
                        File::open(machine.directory()).unwrap().sync_all().unwrap();
                    }
                    idle()
                });
                sleep(SECOND);
                let is_silent = true;
                machine.crash(Crash {
                    survival,
                    is_silent,
                });
            });
            assert_eq!(fs::read_to_string(path).unwrap(), expected);
        }
    });
}

#[test]
fn a_broken_sector_cannot_be_read_until_it_is_written() {
    alone(|| {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        fs::write(&path, [1; 16 << 10]).unwrap();
        run(1, || {
            Machine::break_sector(&path, 8 << 10);
            let machine = Machine::new(directory.path());
            machine.set_read_time(SECOND);
            let path = path.clone();
            machine.start(move || {
                let began = Instant::now();
                let file = File::options().read(true).write(true).open(path).unwrap();
                let can_read = |offset| file.read_exact_at(&mut [0], offset).is_ok();
                let before = [0, 8 << 10].map(can_read);
                file.write_all_at(&[2], 8 << 10).unwrap();

                let is_slow = !began.elapsed().is_zero();
                u8::from(before == [true, false] && can_read(8 << 10) && is_slow)
            });
            sleep(10 * SECOND);
            assert_eq!(machine.ending(), Some(Ending::Exited(1)));
        });
    });
}

#[test]
fn a_clock_can_miss_a_pause() {
    alone(|| {
        run(1, || {
            let machine = Machine::new("/none".as_ref());
            machine.start(|| {
                let began = Instant::now();
                sleep(3 * SECOND);
                began.elapsed().as_secs() as u8
            });
            sleep(SECOND);
            machine.set_frozen(true);
            sleep(10 * SECOND);
            machine.miss(10 * SECOND);
            machine.set_frozen(false);
            sleep(10 * SECOND);
            assert_eq!(machine.ending(), Some(Ending::Exited(3)));
        });
    });
}
