package foreign

import (
	"testing"

	"github.com/skep-project/skep/agent/network/networktest"
)

func TestAPreroutingChainIsReportedOnlyIfItMayRefuse(t *testing.T) {
	networktest.NeedKernel(t)
	host := networktest.NewNamespace(t)
	const chain = "chain early { type filter hook prerouting priority 0; "
	for rules, want := range map[string]int{
		"table inet own { " + chain + "ip daddr 169.254.0.0/16 drop; }; }":             1,
		"table ip6 own { " + chain + "policy drop; }; }":                               1,
		"table ip own { chain sub { drop; }; " + chain + "tcp dport 80 jump sub; }; }": 1,
		"table ip own { chain unused { drop; }; " + chain + "meta mark set 1; }; }":    0,
		"table ip own { chain inbound { type filter hook input priority 0; drop; }; }": 0,
		"table ip skep { " + chain + "drop; }; }":                                      0,
		"table inet firewalld { " + chain + "drop; }; }":                               0,
	} {
		run(t, host, "flush ruleset\n"+rules, "nft", "-f", "-")
		var report Report
		must(t, host.Do(func() (err error) {
			report, err = testException.Inspect(t.Context())
			return err
		}))
		if len(report.Prerouting) != want {
			t.Errorf("%s: %v; want %d chains", rules, report.Prerouting, want)
		}
	}
}
