package wire

import (
	"errors"
	"fmt"
	"testing"
)

func TestRepeatedStreamErrorsAreLoggedOnce(t *testing.T) {
	t.Parallel()
	e, logged := loggedErrors{}, 0
	for port := range 100 {
		for _, err := range []error{
			fmt.Errorf("write tcp 10.0.0.1:%d->10.0.0.2:2377: broken pipe", 40000+port),
			fmt.Errorf("the local clock shows 12:46:%02d", port%60),
		} {
			if e.isNew(err) {
				logged++
			}
		}
	}
	if logged != 2 {
		t.Errorf("two repeated errors were logged %d times, want 2", logged)
	}
	for c := range rune(26) {
		if e.isNew(errors.New(string('a' + c))) {
			logged++
		}
	}
	if logged != maxLoggedErrors {
		t.Errorf("logged %d times in total, want %d", logged, maxLoggedErrors)
	}
}
