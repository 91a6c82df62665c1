"""Sealed frames: only genuine and fresh frames for this receiver open, and each counts once."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quaestor_actors.transport import sealing
from quaestor_actors.transport.sealing import (
    ForwardClock,
    FrameCipher,
    FrameKind,
    LateFrameError,
    RejectedFrameError,
)

COOKIE = bytes(range(32))
ME = b"127.0.0.1:1900"


class Clock:
    """Wall-clock time that a test sets."""

    def __init__(self) -> None:
        self.now = 1_000_000.0

    def __call__(self) -> float:
        return self.now


def pair(clock: Clock) -> tuple[FrameCipher, FrameCipher]:
    return FrameCipher(COOKIE, clock), FrameCipher(COOKIE, clock)


@given(payload=st.binary(max_size=2000), kind=st.sampled_from(FrameKind))
def test__sealed_frame__opens_at_its_destination(payload: bytes, kind: FrameKind) -> None:
    sender, receiver = pair(Clock())
    opened = receiver.open(sender.seal(kind, payload, ME), ME)
    assert (opened.kind, opened.payload, opened.is_duplicate) == (kind, payload, False)


@given(data=st.data())
def test__any_altered_bit__is_rejected(data: st.DataObject) -> None:
    sender, receiver = pair(Clock())
    frame = bytearray(sender.seal(FrameKind.DATA, b"payload", ME))
    position = data.draw(st.integers(min_value=0, max_value=len(frame) * 8 - 1))
    frame[position // 8] ^= 1 << position % 8
    with pytest.raises(RejectedFrameError):
        receiver.open(bytes(frame), ME)


@given(junk=st.binary(max_size=200))
def test__junk__is_rejected(junk: bytes) -> None:
    with pytest.raises(RejectedFrameError):
        FrameCipher(COOKIE, Clock()).open(junk, ME)


def test__another_cookie__is_rejected() -> None:
    clock = Clock()
    frame = FrameCipher(bytes(32), clock).seal(FrameKind.DATA, b"", ME)
    with pytest.raises(RejectedFrameError):
        FrameCipher(COOKIE, clock).open(frame, ME)


def test__another_destination__is_rejected() -> None:
    sender, receiver = pair(Clock())
    with pytest.raises(RejectedFrameError):
        receiver.open(sender.seal(FrameKind.DATA, b"", b"127.0.0.1:1901"), ME)


def test__the_same_frame_again__is_marked_as_repeated() -> None:
    sender, receiver = pair(Clock())
    frame = sender.seal(FrameKind.DATA, b"once", ME)
    assert not receiver.open(frame, ME).is_duplicate
    assert receiver.open(frame, ME).is_duplicate


def test__frames_out_of_order__each_counts_once() -> None:
    sender, receiver = pair(Clock())
    frames = [sender.seal(FrameKind.DATA, b"", ME) for _ in range(100)]
    for frame in reversed(frames):
        assert not receiver.open(frame, ME).is_duplicate
    for frame in frames:
        assert receiver.open(frame, ME).is_duplicate


def test__a_queued_message_that_answers_have_overtaken__is_delivered() -> None:
    sender, receiver = FrameCipher(COOKIE), FrameCipher(COOKIE)
    queued = sender.seal(FrameKind.DATA, b"news", ME)
    for _ in range(sealing.WINDOW_FRAMES):
        answer = sender.seal(FrameKind.ACK, b"tag", ME)
    receiver.open(answer, ME)
    assert not receiver.open(queued, ME).is_duplicate


def test__a_frame_behind_the_window__counts_as_seen() -> None:
    sender, receiver = pair(Clock())
    first = sender.seal(FrameKind.DATA, b"", ME)
    for _ in range(sealing.WINDOW_FRAMES):
        latest = sender.seal(FrameKind.DATA, b"", ME)
    receiver.open(latest, ME)
    assert receiver.open(first, ME).is_duplicate


def test__an_old_frame__is_rejected() -> None:
    clock = Clock()
    sender, receiver = pair(clock)
    frame = sender.seal(FrameKind.DATA, b"", ME)
    clock.now += sealing.MAX_FRAME_AGE_S + 1
    with pytest.raises(RejectedFrameError):
        receiver.open(frame, ME)


def test__a_frame_from_before_the_receiver_started__is_rejected() -> None:
    clock = Clock()
    frame = FrameCipher(COOKIE, clock).seal(FrameKind.DATA, b"", ME)
    clock.now += sealing.CLOCK_SKEW_S + 1
    successor = FrameCipher(COOKIE, clock)
    with pytest.raises(RejectedFrameError):
        successor.open(frame, ME)


def test__a_frame_from_the_future__is_rejected() -> None:
    clock = Clock()
    sender, receiver = pair(clock)
    clock.now += 60
    frame = sender.seal(FrameKind.DATA, b"", ME)
    clock.now -= 60
    with pytest.raises(RejectedFrameError):
        receiver.open(frame, ME)


def test__many_senders__are_forgotten_in_time_and_number() -> None:
    clock = Clock()
    receiver = FrameCipher(COOKIE, clock)
    for _ in range(sealing.MAX_SENDERS + 10):
        receiver.open(FrameCipher(COOKIE, clock).seal(FrameKind.DATA, b"", ME), ME)
    assert len(receiver._windows) <= sealing.MAX_SENDERS
    clock.now += sealing.MAX_FRAME_AGE_S + 2
    receiver.open(FrameCipher(COOKIE, clock).seal(FrameKind.DATA, b"", ME), ME)
    assert len(receiver._windows) == 1


def test__frames_of_any_senders__have_their_own_nonces_and_each_counts() -> None:
    clock = Clock()
    receiver = FrameCipher(COOKIE, clock)
    frames = [sender.seal(FrameKind.DATA, b"", ME) for sender in pair(clock) for _ in range(2)]
    assert len({frame[1 : 1 + sealing.NONCE_BYTES] for frame in frames}) == 4
    assert [receiver.open(frame, ME).is_duplicate for frame in frames] == [False] * 4


def test__a_sender__is_remembered_while_its_last_frame_is_fresh() -> None:
    clock = Clock()
    sender, receiver = pair(clock)
    for _ in range(2):
        frame = sender.seal(FrameKind.DATA, b"", ME)
        receiver.open(frame, ME)
        clock.now += sealing.MAX_FRAME_AGE_S - 1
    # A new sender makes the receiver forget silent ones.
    receiver.open(FrameCipher(COOKIE, clock).seal(FrameKind.DATA, b"", ME), ME)
    assert receiver.open(frame, ME).is_duplicate


def test__an_old_message_with_the_awaited_tag__does_not_pass_as_an_answer() -> None:
    clock = Clock()
    sender, receiver = pair(clock)
    frame = sender.seal(FrameKind.DATA, b"tag", ME)
    clock.now += sealing.MAX_FRAME_AGE_S + 1
    with pytest.raises(LateFrameError):
        receiver.open(frame, ME, awaited_tag=b"tag")


def test__epoch_clock__follows_the_wall_clock_and_never_goes_back() -> None:
    wall, boot = Clock(), Clock()
    clock = ForwardClock(wall, boot)
    times = [clock()]
    for wall_s, boot_s in ((1, 1), (-3600, 0), (10, 10), (7200, 1), (-7200, 0), (5, 5)):
        wall.now += wall_s
        boot.now += boot_s
        times.append(clock())
    begin = times[0]
    assert [at - begin for at in times] == [0, 1, 1, 11, 3611, 3611, 3616]


def late(receiver: FrameCipher, frame: bytes) -> LateFrameError:
    with pytest.raises(LateFrameError) as caught:
        receiver.open(frame, ME)
    return caught.value


@pytest.mark.parametrize("ahead_s", [-3600.0, 3600.0])
def test__sender_with_another_clock__learns_the_time_and_is_accepted(ahead_s: float) -> None:
    here, there = Clock(), Clock()
    there.now += ahead_s
    sender, receiver = FrameCipher(COOKIE, there), FrameCipher(COOKIE, here)
    frame = sender.seal(FrameKind.DATA, b"news", ME)
    refusal = receiver.seal_late(late(receiver, frame), b"sender")
    sender.learn_offset(sender.open(refusal, b"sender", awaited_tag=frame[-sealing.TAG_BYTES :]), ME)
    opened = receiver.open(sender.seal(FrameKind.DATA, b"news", ME), ME)
    assert (opened.payload, opened.is_duplicate) == (b"news", False)


def test__answer__is_fresh_by_the_clock_of_the_sender() -> None:
    here, there = Clock(), Clock()
    there.now += sealing.CLOCK_SKEW_S - 0.1
    sender, receiver = FrameCipher(COOKIE, there), FrameCipher(COOKIE, here)
    opened = receiver.open(sender.seal(FrameKind.DATA, b"", ME), ME)
    here.now -= 3600
    assert sender.open(receiver.seal_answer(FrameKind.ACK, opened, b"sender"), b"sender").kind is FrameKind.ACK


def test__refusal_of_another_frame__is_late_itself() -> None:
    here, there = Clock(), Clock()
    there.now += 3600
    sender, receiver = FrameCipher(COOKIE, there), FrameCipher(COOKIE, here)
    recorded = receiver.seal_late(late(receiver, sender.seal(FrameKind.DATA, b"", ME)), b"sender")
    awaited = sender.seal(FrameKind.DATA, b"", ME)[-sealing.TAG_BYTES :]
    with pytest.raises(LateFrameError):
        sender.open(recorded, b"sender", awaited_tag=awaited)


def test__clocks_of_many_destinations__are_forgotten_in_number() -> None:
    clock = Clock()
    sender, receiver = pair(clock)
    clock.now += 3600
    for number in range(sealing.MAX_OFFSETS + 10):
        opened = receiver.open(sender.seal(FrameKind.LATE, b"", ME), ME)
        sender.learn_offset(opened, str(number).encode())
    assert len(sender._clock_offsets) == sealing.MAX_OFFSETS
