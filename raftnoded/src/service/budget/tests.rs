use std::{cell::Cell, future::ready, pin::pin, sync::Arc};

use futures::{FutureExt, StreamExt, future::join_all, stream::FuturesUnordered};
use tokio::time::{Instant, sleep, timeout};

use super::{
    Purpose::{Replies, Results, Uploads},
    account::{LONG_PATIENCE, MIN_PROGRESS, PATIENCE, SHARE_BYTES, SPARE_BYTES, TICK},
    buffers::REPAID,
    memory::LONG_WAIT,
    *,
};
use crate::service::Protocol::{self, Classic, Http, Redis, Rpc};

const LARGE: usize = 1 << 20;

/// Takes a whole pool.
const ALL: usize = usize::MAX;

/// Longer than any limit.
const FOREVER: Duration = Duration::from_secs(600);

fn budget() -> Arc<Budget> {
    Arc::new(Budget::new(Pools::SMALL))
}

fn accounts<const N: usize>(protocols: [Protocol; N]) -> (Arc<Budget>, [Account; N]) {
    let budget = budget();
    let accounts = protocols.map(|protocol| Account::new(&budget, protocol));
    (budget, accounts)
}

fn used(budget: &Budget) -> usize {
    budget.gauges().iter().map(|it| it.used).sum()
}

fn delayed(budget: &Budget) -> usize {
    budget.gauges().iter().map(|it| it.delayed).sum()
}

/// Returns whether a client stays connected while `meanwhile` runs.
async fn survives(account: &Account, meanwhile: impl Future) -> bool {
    tokio::select! {
        _ = account.evicted() => false,
        _ = timeout(FOREVER, meanwhile) => true,
    }
}

#[tokio::test(start_paused = true)]
async fn one_connection_leaves_memory_for_others() {
    let (_, [one, other]) = accounts([Rpc; 2]);
    let first = one.reserve(Replies, SHARE_BYTES).await;
    assert!(one.reserve(Replies, SMALL + 1).now_or_never().is_none());
    assert!(one.reserve(Replies, SMALL).now_or_never().is_some());

    let _second = other.reserve(Replies, SPARE_BYTES).now_or_never().unwrap();
    assert!(other.reserve_spare(Replies, LARGE).is_none());
    drop(first);
    assert!(other.reserve_spare(Replies, LARGE).is_some());
}

#[tokio::test(start_paused = true)]
async fn borrowed_memory_returns_and_leaves_no_request_waiting() {
    let (budget, [slow, next, redis]) = accounts([Http, Http, Redis]);
    let large = Pools::borrowing(1 << 30, 768 << 20, 768 << 20);
    budget.resize(large).await;
    let held = slow.reserve(Results, large.results).now_or_never().unwrap();
    let mut usage = Usage::new(redis.clone());
    usage.hold(Use::Session, large.buffers);
    assert!(usage.has_room());

    let mut shrinking = pin!(budget.resize(Pools::SMALL));
    assert!((&mut shrinking).now_or_never().is_none());
    let mut whole = pin!(next.reserve(Results, ALL));
    assert!((&mut whole).now_or_never().is_none());
    for account in [&slow, &redis] {
        let _transfer = account.transfer();
        assert!(!survives(account, sleep(FOREVER)).await);
    }
    drop((held, usage));
    let both = timeout(FOREVER, async { tokio::join!(shrinking, whole) });
    let _whole = both.await.unwrap();
    assert_eq!(used(&budget), Pools::SMALL.results);
}

#[tokio::test(start_paused = true)]
async fn short_waits_do_not_add_up_for_an_idle_client() {
    let (_, [idle, other]) = accounts([Http; 2]);
    let _held = (idle.reserve(Replies, ALL).await, idle.transfer());
    let now_and_then = async {
        loop {
            assert!(
                timeout(2 * TICK, other.reserve(Replies, LARGE))
                    .await
                    .is_err()
            );
            sleep(5 * PATIENCE).await;
        }
    };
    assert!(survives(&idle, now_and_then).await);
}

#[tokio::test(start_paused = true)]
async fn fewer_requests_fit_while_memory_is_scarce() {
    let (budget, [http, redis]) = accounts([Http, Redis]);
    let mut usage = Usage::new(redis);
    usage.hold(Use::Buffers, Pools::SMALL.buffers / 2);
    budget.set_scarce(true);
    let _half = http.reserve(Replies, Pools::SMALL.replies / 2).await;
    assert!(http.reserve(Replies, LARGE).now_or_never().is_none());
    assert!(!usage.has_room());
    budget.set_scarce(false);
    assert!(usage.has_room());
}

#[test]
fn only_large_requests_are_rejected() {
    let (_, [account]) = accounts([Rpc]);
    let largest = account.reserve_request(ALL).unwrap();
    let error = account.reserve_request(ALL).err().unwrap();
    assert!(error.is_retryable(), "{error}");
    let _rest = account.reserve_request(Pools::SMALL.requests / 4).unwrap();
    assert!(account.reserve_request(SMALL).is_ok());
    drop(largest);
    assert!(account.reserve_request(ALL).is_ok());
}

#[tokio::test(start_paused = true)]
async fn only_a_large_read_waits_and_then_reads_again() {
    let (budget, [holder, account]) = accounts([Rpc, Http]);
    let all = holder.reserve(Replies, ALL).await;
    let reads = Cell::new(0);
    let read = |bytes: usize| {
        let reads = &reads;
        let read = move || ready(Ok(reads.replace(reads.get() + 1)));
        account.read(Instant::now() + FOREVER, read, move |_| bytes)
    };
    assert_eq!(read(SMALL).await.unwrap().0, 0);
    assert!(read(LARGE).await.err().unwrap().is_retryable());

    // This reply is larger than the pool.
    let (found, ()) = tokio::join!(read(64 * LARGE), async {
        sleep(LONG_WAIT / 2).await;
        assert_eq!(delayed(&budget), 0);
        sleep(LONG_WAIT).await;
        assert_eq!(delayed(&budget), 1);
        drop(all);
    });
    let (attempt, mut reserved) = found.unwrap();
    assert_eq!((attempt, delayed(&budget)), (3, 0));
    reserved.shrink(LARGE);
    assert_eq!(used(&budget), LARGE);
    drop(reserved);
    assert_eq!(used(&budget), 0);
}

#[tokio::test(start_paused = true)]
async fn a_client_is_evicted_only_if_it_is_slow_while_others_wait_for_its_pool() {
    let (budget, [slow, other, third]) = accounts([Http, Rpc, Rpc]);
    let reserved = slow.reserve(Uploads, ALL).await;
    let waiting = || other.reserve(Uploads, LARGE);
    assert!(survives(&slow, waiting()).await, "the member is slow");

    let _transfer = reserved.transfer();
    let _replies = other.reserve(Replies, ALL).await;
    let elsewhere = third.reserve(Replies, LARGE);
    assert!(survives(&slow, elsewhere).await, "nobody needs its pool");

    let sending = async |bytes| {
        loop {
            sleep(PATIENCE - 2 * TICK).await;
            slow.count(bytes);
        }
    };
    let quick = async { tokio::join!(waiting(), sending(MIN_PROGRESS)) };
    assert!(survives(&slow, quick).await, "it makes progress");

    let began = Instant::now();
    assert!(!survives(&slow, async { tokio::join!(waiting(), sending(1)) }).await);
    assert_eq!((began.elapsed(), budget.evictions()), (PATIENCE, 1));

    slow.set_spared(true);
    assert!(!survives(&slow, async { tokio::join!(waiting(), sending(1)) }).await);
    assert_eq!(began.elapsed(), PATIENCE + LONG_PATIENCE);
}

#[tokio::test(start_paused = true)]
async fn a_flood_delays_other_protocols_and_holders_by_one_request() {
    let (_, [first, flood, holder, rpc, classic]) = accounts([Http, Http, Http, Rpc, Classic]);
    let all = first.reserve(Replies, ALL).await;
    let _results = holder.reserve(Results, LARGE).await;
    let mut order = vec![(&flood, "flood"); 100];
    order.extend([(&holder, "holder"), (&rpc, "rpc"), (&classic, "classic")]);
    let served = order.into_iter().map(|(account, name)| async move {
        let _reserved = account.reserve(Replies, ALL).await;
        sleep(TICK).await;
        name
    });
    let served = served.collect::<FuturesUnordered<_>>();
    let (served, ()) = tokio::join!(served.take(5).collect::<Vec<_>>(), async {
        sleep(TICK).await;
        drop(all);
    });
    assert_eq!(served, ["flood", "holder", "rpc", "classic", "flood"]);
}

/// Each request takes some pools in their order, with any size. A third of the clients stall at the end.
#[tokio::test(start_paused = true)]
async fn every_request_ends_although_clients_stall() {
    let budget = budget();
    let request = async |number: usize| {
        let account = Account::new(&budget, Protocol::VARIANTS[number % 5]);
        let mut steps = pin!(async {
            let mut held = Vec::new();
            for (index, purpose) in Purpose::VARIANTS.iter().enumerate() {
                if (number >> index) & 1 == 1 {
                    let bytes = LARGE << ((number + index) % 7);
                    held.push(account.reserve(*purpose, bytes).await);
                    sleep(TICK).await;
                }
            }
            let _transfer = account.transfer();
            if number.is_multiple_of(3) {
                // Once nobody waits, the client may stay.
                sleep(FOREVER).await;
            }
        });
        tokio::select! {
            () = &mut steps => {}
            _ = account.evicted() => assert!(number.is_multiple_of(3)),
        }
    };
    let all = join_all((0..200).map(request));
    timeout(3 * FOREVER, all).await.expect("no deadlock");
    assert!(budget.evictions() > 0);
    assert_eq!(used(&budget), 0);
}

#[tokio::test(start_paused = true)]
async fn one_connection_at_a_time_overdraws_the_buffers_until_it_has_repaid() {
    let (budget, all) = accounts([Redis; 3]);
    let [mut first, mut second, mut third] = all.map(Usage::new);
    let most = 2 * Pools::SMALL.buffers;
    third.hold(Use::Buffers, ALLOWANCE);
    first.hold(Use::Buffers, LARGE);
    assert!(second.has_room());
    second.hold(Use::Results, most);
    assert!(!third.has_room() && !third.is_charged());

    first.room().await;
    first.hold(Use::Buffers, most);
    first.hold(Use::Buffers, LARGE);
    assert!(first.has_room() && second.room().now_or_never().is_none());
    first.hold(Use::Buffers, REPAID);
    second.room().await;
    assert!(!first.has_room());

    let _transfers = [&second, &third].map(|it| it.account().transfer());
    assert!(survives(third.account(), first.room()).await);
    assert!(!survives(second.account(), first.room()).await);
    drop(second);
    assert!(first.has_room() && third.has_room());
    drop(first);
    assert_eq!(used(&budget), 0);
}

#[tokio::test]
async fn other_tasks_run_between_large_reads() {
    let (budget, reads) = (budget(), Arc::new(AtomicUsize::new(0)));
    for _ in 0..1000 {
        let (budget, reads) = (Arc::clone(&budget), Arc::clone(&reads));
        tokio::spawn(async move {
            budget.take_turn().await;
            budget.spend(TURN_BYTES);
            reads.fetch_add(1, Relaxed);
        });
    }
    let before_heartbeat = tokio::spawn(async move { reads.load(Relaxed) });
    assert!(before_heartbeat.await.unwrap() < 100);
}
