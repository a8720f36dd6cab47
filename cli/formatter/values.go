package formatter

import (
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	units "github.com/docker/go-units"

	"github.com/skep-project/skep/internal/containerip"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// ID returns the 25 digits of the id b, or "" for none.
func ID(b []byte) string {
	x, err := id.FromBytes(b)
	if err != nil || x.IsZero() {
		return ""
	}
	return x.String()
}

// ShortID returns the first 12 digits of an id, for lists.
func ShortID(b []byte) string { return Short(ID(b)) }

// Short shortens the digits of an id to 12, for lists.
func Short(digits string) string { return digits[:min(id.ShortDigits, len(digits))] }

// Title returns s with its first letter in upper case.
func Title(s string) string {
	r, n := utf8.DecodeRuneInString(s)
	if n == 0 {
		return s
	}
	return string(unicode.ToUpper(r)) + s[n:]
}

// Count formats a number of things: "1 node", "2 nodes".
func Count(n uint64, thing string) string {
	if n == 1 {
		return "1 " + thing
	}
	return fmt.Sprintf("%d %ss", n, thing)
}

// Ago formats the time from at to now (both Unix nanoseconds): "6 seconds ago". A later
// time counts as now, because clocks differ.
func Ago(at, now int64) string {
	return strings.ToLower(units.HumanDuration(max(0, time.Duration(now-at)))) + " ago"
}

// FormatDuration formats a duration for people: "3 months".
func FormatDuration(d time.Duration) string { return strings.ToLower(units.HumanDuration(d)) }

// Clock describes how far a clock is ahead of the clock of manager by: "3h0m0s behind the
// swarm's clock, according to manager 0123456789ab". ahead is in nanoseconds; for 0 the result
// is empty.
func Clock(ahead int64, by []byte) string {
	if ahead == 0 {
		return ""
	}
	return fmt.Sprintf("%s the swarm's clock, according to manager %s", rpc.FormatClockDifference(time.Duration(ahead)), ShortID(by))
}

// LogTime describes how far log time is ahead of a manager's clock, in nanoseconds: "24h0m0s ahead of the manager's
// clock". For 0 the result is empty.
func LogTime(ahead int64) string {
	if ahead == 0 {
		return ""
	}
	return rpc.FormatClockDifference(time.Duration(ahead)) + " the manager's clock"
}

// Bytes formats a size: "7.704GiB".
func Bytes(n int64) string { return units.BytesSize(float64(n)) }

// PullProgress formats the progress of an image pull: "43 % of 120 MB". It returns "" if the progress is
// not known.
func PullProgress(p *modelv1.PullProgress) string {
	total := p.GetTotal()
	if total == 0 {
		return ""
	}
	format := "%.0f %s"
	if total >= 1e9 {
		format = "%.1f %s"
	}
	percent := 100 * float64(min(p.GetReceived(), total)) / float64(total)
	return fmt.Sprintf("%d %% of %s", int(percent), units.CustomSize(format, float64(total), 1000, []string{"B", "kB", "MB", "GB", "TB"}))
}

// LinkEncryption returns "off", "kernel" or "process", and "" if it is not known.
func LinkEncryption(e localv1.LinkEncryption) string {
	if e == localv1.LinkEncryption_LINK_ENCRYPTION_UNSPECIFIED {
		return ""
	}
	return strings.ToLower(strings.TrimPrefix(e.String(), "LINK_ENCRYPTION_"))
}

// CPUs formats billionths of a CPU: "1.5".
func CPUs(nano int64) string {
	return fmt.Sprintf("%g", math.Round(float64(nano)/1e6)/1e3)
}

// Address returns an IP address as text, or "" for none.
func Address(b []byte) string {
	a, ok := netip.AddrFromSlice(b)
	if !ok {
		return ""
	}
	return a.String()
}

// AddressIn returns an address with the prefix length of the subnet that contains it, as Docker
// shows it: "10.0.1.2/24".
func AddressIn(address string, subnets []string) string {
	a, err := netip.ParseAddr(address)
	if err != nil {
		return address
	}
	for _, text := range subnets {
		if p, err := netip.ParsePrefix(text); err == nil && p.Contains(a) {
			return netip.PrefixFrom(a, p.Bits()).String()
		}
	}
	return address
}

// IPv6Of returns the IPv6 address or subnet that belongs to an IPv4 one of a network. Other texts have none.
func IPv6Of(text string) string {
	if p, err := netip.ParsePrefix(text); err == nil && p.Addr().Is4() {
		return containerip.ToIPv6Prefix(p).String()
	}
	if a, err := netip.ParseAddr(text); err == nil && a.Is4() {
		return containerip.ToIPv6(a).String()
	}
	return ""
}

// Labels returns the labels in m as "k=v", sorted.
func Labels(m map[string]string) []string {
	out := make([]string, 0, len(m))
	for k, v := range m {
		out = append(out, k+"="+v)
	}
	slices.Sort(out)
	return out
}

// AwaitsRenewal reports whether an operator must allow the node's next certificate.
func AwaitsRenewal(n *modelv1.Node) bool {
	return n.GetWait() != nil && n.GetWait().GetVerdict() == modelv1.RenewalWait_VERDICT_UNSPECIFIED
}

// NodeState returns the state of a node for lists: Ready, Down, Unknown, or Pending if an
// operator must accept it.
func NodeState(n *modelv1.Node) string {
	ready := n.GetStatus().GetState() == modelv1.NodeState_NODE_STATE_READY
	if n.GetMembership() == modelv1.Membership_MEMBERSHIP_PENDING || AwaitsRenewal(n) && !ready {
		return "Pending"
	}
	switch n.GetStatus().GetState() {
	case modelv1.NodeState_NODE_STATE_READY:
		return "Ready"
	case modelv1.NodeState_NODE_STATE_DOWN:
		return "Down"
	}
	return "Unknown"
}

// FIPS returns whether FIPS 140-3 mode is on, with the version of the Go Cryptographic
// Module if it is known.
func FIPS(on bool, module string) string {
	word := "off"
	if on {
		word = "on"
	}
	if module == "" {
		return word
	}
	return word + " (Go Cryptographic Module " + module + ")"
}

// AdvisoryChecks returns the checks of a swarm that the managers run only on request.
func AdvisoryChecks() []string { return []string{"volume-backups", "node-loss", "registry-loss"} }
