package plan

import (
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// cloudRule is the syntax of the rules in the chain cloud_services.
var cloudRule = regexp.MustCompile(`^ip daddr (.+?)(?: (tcp|udp|meta l4proto { tcp, udp } th) dport (.+?))? (return|counter name metadata reject with icmp type admin-prohibited)$`)

// refuses evaluates the chain cloud_services for a packet, without sending one.
func refuses(t *testing.T, destination, protocol string, port int) bool {
	t.Helper()
	_, chain, _ := strings.Cut(routerRules, "chain cloud_services {\n")
	chain, _, _ = strings.Cut(chain, "\n\t}")
	for line := range strings.Lines(chain) {
		rule := cloudRule.FindStringSubmatch(strings.TrimSpace(line))
		if rule == nil {
			t.Fatalf("this test cannot evaluate the rule %q", line)
		}
		matches := false
		for text := range strings.SplitSeq(strings.Trim(rule[1], "{ }"), ", ") {
			if !strings.Contains(text, "/") {
				text += "/32"
			}
			matches = matches || netip.MustParsePrefix(text).Contains(netip.MustParseAddr(destination))
		}
		if rule[2] != "" {
			ports := strings.Split(strings.Trim(rule[3], "{ }"), ", ")
			matches = matches && strings.Contains(rule[2], protocol) && slices.Contains(ports, strconv.Itoa(port))
		}
		if matches {
			return rule[4] != "return"
		}
	}
	return false
}

func TestTheRouterRefusesTheCredentialServicesOfClouds(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		service, address, protocol string
		port                       int
		refused                    bool
	}{
		{"AWS, Google Cloud, Azure, OpenStack and others", "169.254.169.254", "tcp", 80, true},
		{"AWS ECS", "169.254.170.2", "tcp", 80, true},
		{"AWS EKS Pod Identity", "169.254.170.23", "tcp", 80, true},
		{"Scaleway", "169.254.42.42", "tcp", 80, true},
		{"Tencent Cloud", "169.254.0.23", "tcp", 80, true},
		{"Alibaba Cloud", "100.100.100.200", "tcp", 80, true},
		{"settings of Azure's hosts", "168.63.129.16", "tcp", 80, true},
		{"certificates of Azure's hosts", "168.63.129.16", "tcp", 32526, true},
		{"name server of AWS", "169.254.169.253", "udp", 53, false},
		{"name server of Google Cloud", "169.254.169.254", "tcp", 53, false},
		{"clock of AWS", "169.254.169.123", "udp", 123, false},
		{"name server of Azure", "168.63.129.16", "udp", 53, false},
		{"the host", "169.254.77.1", "tcp", 80, false},
		{"another server", "192.0.2.1", "tcp", 80, false},
	} {
		if got := refuses(t, test.address, test.protocol, test.port); got != test.refused {
			t.Errorf("%s: %s port %d of %s refused: %v, want %v", test.service, test.protocol, test.port, test.address, got, test.refused)
		}
		const otherPort = 9
		if got, want := IsMetadataAddress(netip.MustParseAddr(test.address)), refuses(t, test.address, "tcp", otherPort); got != want {
			t.Errorf("%s: %s counts as closed: %v, but the rules refuse its other ports: %v", test.service, test.address, got, want)
		}
	}
}
