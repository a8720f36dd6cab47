package manager

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestUnreachableSince(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var u unreachable
		if got := u.update(2, true); !got.IsZero() {
			t.Errorf("a responding member is unreachable since %v, want zero", got)
		}
		begin := time.Now()
		u.update(2, false)
		time.Sleep(time.Minute)
		if got := u.update(2, false); !got.Equal(begin) {
			t.Errorf("unreachable since %v, want %v", got, begin)
		}
		u.update(2, true)
		if got := u.update(2, false); !got.Equal(begin.Add(time.Minute)) {
			t.Errorf("unreachable again since %v, want one minute later", got)
		}
	})
}
