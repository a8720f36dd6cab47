package nftables

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/networktest"
)

const twoTables = `table ip skep { set ports { type inet_service; }; chain input { tcp dport @ports accept; }; }
table inet other { set banned { type ipv4_addr; }; chain input { ip saddr @banned drop; }; }`

// subscribeToTwoTables returns a new namespace with twoTables, and a subscription to its later events.
func subscribeToTwoTables(t *testing.T) (*netns.Namespace, *Subscription) {
	t.Helper()
	networktest.NeedKernel(t)
	host := networktest.NewNamespace(t)
	must(t, host.Do(func() error { return networktest.Nft(t.Context(), twoTables) }))
	s, err := Subscribe(networktest.Path(host))
	must(t, err)
	t.Cleanup(s.Close)
	must(t, s.socket.SetReadDeadline(time.Now().Add(networktest.Timeout)))
	return host, s
}

func TestAnEventTellsWhoseRulesHaveChanged(t *testing.T) {
	for commands, want := range map[string]Event{
		"delete table ip skep":                                 {Own: true},
		"flush chain ip skep input":                            {Own: true},
		"add rule inet other input drop":                       {Foreign: true},
		"add chain inet other forward":                         {Foreign: true},
		"add table ip6 third":                                  {Foreign: true},
		"add rule ip skep input drop; delete table inet other": {Own: true, Foreign: true},
	} {
		host, s := subscribeToTwoTables(t)
		must(t, host.Do(func() error { return networktest.Nft(t.Context(), commands) }))
		for got := (Event{}); got != want; { // old kernels send a packet for each object
			e, err := s.Next()
			if err != nil || e.Own && !want.Own || e.Foreign && !want.Foreign {
				t.Fatalf("%s: got %+v, %v; want %+v", commands, e, err, want)
			}
			got = Event{Own: got.Own || e.Own, Foreign: got.Foreign || e.Foreign}
		}
	}
}

func TestChangesOfElementsAreNoEvent(t *testing.T) {
	host, s := subscribeToTwoTables(t)
	must(t, host.Do(func() error {
		return networktest.Nft(t.Context(), "add element inet other banned { 192.0.2.1 }; add set inet other more { type ipv4_addr; }")
	}))
	must(t, host.Do(func() error { return networktest.Nft(t.Context(), "flush chain ip skep input") }))
	if got, err := s.Next(); got != (Event{Own: true}) {
		t.Errorf("the first event is %+v, %v; want that of the later change of a chain", got, err)
	}
}

func TestLostEventsCountAsAChangeOfAllTables(t *testing.T) {
	host, s := subscribeToTwoTables(t)
	var many []string
	for i := range 30_000 { // their events have megabytes
		many = append(many, fmt.Sprintf("10.0.%d.%d", i/256, i%256))
	}
	must(t, host.Do(func() error {
		return networktest.Nft(t.Context(), "add element inet other banned { "+strings.Join(many, ", ")+" }")
	}))
	if got, err := s.Next(); got != lostEvents {
		t.Errorf("got %+v, %v; want %+v", got, err, lostEvents)
	}
	s.Close()
	if _, err := s.Next(); !errors.Is(err, os.ErrClosed) {
		t.Errorf("after Close, got %v, want %v", err, os.ErrClosed)
	}
}

func TestHandlesChangeOnlyWithTheOwnRules(t *testing.T) {
	networktest.NeedKernel(t)
	host := networktest.NewNamespace(t)
	read := func() (h Handles) {
		must(t, host.Do(func() (err error) { h, err = ReadHandles(); return err }))
		return h
	}
	for commands, want := range map[string]bool{
		"flush ruleset":                                true,
		"flush ruleset\n" + twoTables:                  true,
		"flush chain ip skep input":                    true,
		"insert rule ip skep input drop":               true,
		"add element ip skep ports { 80 }":             false,
		"add rule inet other input drop":               false,
		"add element inet other banned { 192.0.2.1 }":  false,
		"delete table inet other; add table ip filter": false,
	} {
		must(t, host.Do(func() error { return networktest.Nft(t.Context(), "flush ruleset\n"+twoTables) }))
		before := read()
		must(t, host.Do(func() error { return networktest.Nft(t.Context(), commands) }))
		if got := read() != before; got != want || before.IsZero() {
			t.Errorf("%s: the handles have changed: %v, want %v; there were none: %v", commands, got, want, before.IsZero())
		}
	}
}
