package ratelimit

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestLimiterDropsIdleKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := NewPerKey(1, 1)
		for i := range maxKeys {
			if !l.Allow(string(rune(i)) + "x") {
				t.Fatalf("key %d refused", i)
			}
		}
		if l.Allow("one more") {
			t.Error("a full limiter accepted another key")
		}
		time.Sleep(2 * time.Second)
		if !l.Allow("one more") || len(l.keys) > 1 {
			t.Errorf("after the keys were idle, the limiter tracks %d keys, want 1", len(l.keys))
		}
	})
}
