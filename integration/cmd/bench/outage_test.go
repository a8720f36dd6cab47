package main

import (
	"io"
	"testing"
	"time"
)

func TestTroubleLastsUntilTheStartOfTheLastFailedOrSlowRequest(t *testing.T) {
	var got trouble
	got.add(time.Unix(2, 0), slowAnswer, nil)
	got.add(time.Unix(3, 0), time.Millisecond, nil)
	got.add(time.Unix(1, 0), answerLimit, io.EOF)
	if want := "1 slow, 1 failed; first error: EOF"; got.String() != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if length := got.since(time.Unix(0, 0)); length != 2*time.Second {
		t.Errorf("got %v, want 2s", length)
	}
}

func TestAMoveExcusesOnlyTheRequestsThatBeganWithIt(t *testing.T) {
	move := time.Unix(10, 0)
	var seen trouble
	for _, offset := range []time.Duration{-time.Second / 2, -time.Millisecond, time.Second / 2} {
		seen.add(move.Add(offset), time.Second, io.EOF)
	}
	if got := seen.openAt(move); got != 1 {
		t.Errorf("got %d requests, want 1", got)
	}
}

func TestAFaultStartsWithTheLastAnswerButNotBeforeItsCommand(t *testing.T) {
	stopped := []*busyConn{{answered: time.Unix(6, 0)}, {answered: time.Unix(5, 0)}}
	for command, want := range map[int64]int64{4: 5, 7: 7} {
		if got := faultStart(time.Unix(command, 0), stopped).Unix(); got != want {
			t.Errorf("command at %d: got %d, want %d", command, got, want)
		}
	}
}
