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
	if want := (trouble{failed: 1, slow: 1, last: time.Unix(2, 0), err: io.EOF}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
