package network

import (
	"errors"
	"os/exec"
	"testing"

	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/internal/testenv"
)

// newPublicationWithoutChecks returns hosts that notice a change of another program only by its events.
func newPublicationWithoutChecks(t *testing.T) *publication {
	t.Helper()
	w := newWire(t)
	w.withoutChecks = true
	p := newPublicationOn(t, w)
	p.only(t, p.t2)
	return p
}

func (h *host) shell(script string) {
	h.t.Helper()
	must(h.t, h.kernel.Do(func() error {
		if out, err := exec.CommandContext(h.t.Context(), "sh", "-ec", script).CombinedOutput(); err != nil {
			return errors.Join(err, errors.New(string(out)))
		}
		return nil
	}))
}

func TestPublishedPortsReturnAfterAReloadOfTheFirewallWithoutARegularCheck(t *testing.T) {
	testenv.Need(t, "iptables-nft-restore")
	p := newPublicationWithoutChecks(t)
	const (
		drops   = "table inet filter { chain forward { type filter hook forward priority filter; policy drop; }; }"
		restore = `printf '*filter\n:FORWARD DROP [0:0]\nCOMMIT\n' | iptables-nft-restore`
	)
	for _, test := range []struct{ name, script string }{
		{"flush ruleset", "nft flush ruleset"},
		{"nftables.conf", "nft 'flush ruleset; " + drops + "'"},
		{"a chain of another program is flushed", "nft flush chain inet filter forward"},
		{"a saved copy without the ports", `saved=$(nft list ruleset); printf 'flush ruleset\n%s\nflush set ip skep ports\n' "$saved" | nft -f -`},
		{"iptables-restore", restore},
		{"iptables-restore again", restore},
	} {
		t.Log(test.name)
		p.h2.shell(test.script)
		networktest.Eventually(t, func() error {
			_, err := get(p.w.Outside, "10.99.0.12:8080")
			_, errIPv6 := get(p.w.Outside, "[fd99::12]:8080")
			return errors.Join(err, errIPv6)
		})
	}
}

// TestOnlyTheLossOfTheOwnRulesMakesAnEventCauseAnUpdate also shows that the events of an update cause no further one.
func TestOnlyTheLossOfTheOwnRulesMakesAnEventCauseAnUpdate(t *testing.T) {
	p := newPublicationWithoutChecks(t)
	p.h2.stop()
	m := p.h2.manager
	p.h2.applyHere()
	networktest.Publish(p.Services[0], networktest.TCP, 8081, 80)
	p.set(p.h2)
	must(t, m.reconcile(t.Context()))
	p.h2.shell("nft 'table inet other { chain forward { type filter hook forward priority filter; policy drop; }; }'")
	m.lookAtForeignRules(t.Context())
	if m.lookAtOwnRules() {
		t.Error("a new port and the table of another program count as a loss of the own rules")
	}
	p.h2.shell("nft flush chain ip skep prerouting")
	if !m.lookAtOwnRules() {
		t.Error("the loss of a chain's rules is not noticed")
	}
	must(t, m.reconcile(t.Context()))
	if m.lookAtOwnRules() {
		t.Error("the own rules count as lost after their repair")
	}
}

func TestAHostWithoutANetworkGetsNoRulesAfterAnEvent(t *testing.T) {
	p := newPublicationWithoutChecks(t)
	p.h1.manager.SetState(nil, p.index+1)
	networktest.Eventually(t, p.h1.isUntouched)
	p.h1.stop()
	p.h1.shell("nft 'table inet other { chain forward { type filter hook forward priority filter; policy drop; }; }'")
	if p.h1.manager.lookAtForeignRules(t.Context()); p.h1.manager.lookAtOwnRules() {
		t.Error("the rules count as lost")
	}
	p.h1.shell("test -z \"$(nft list ruleset | grep skep)\"")
}
