package main

import (
	"testing"

	"github.com/skep-project/skep/ca"
)

// The scenario "idle" stops its agents and starts them again.
func TestALightAgentContinuesTheSessionCounterOfTheOneBefore(t *testing.T) {
	m := &member{holder: &ca.Holder{}}
	m.holder.Set(&ca.Credential{})
	for want := uint64(1); want <= 2; want++ {
		if _, err := m.light(); err != nil {
			t.Fatal(err)
		}
		if got, err := m.worker.NextSession(); got != want || err != nil {
			t.Errorf("first session of agent %d: %d, %v; want %[1]d", want, got, err)
		}
	}
}
