// Package floatingspec parses, validates and describes floating addresses, and finds their holders in the records of nodes.
//
// Package manager/floating chooses the candidates. The candidates decide on their LAN which of them holds an address.
//
// Invariant: a valid address has one spelling, so callers compare addresses as strings.
package floatingspec

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/constraint"
	"github.com/skep-project/skep/internal/faults"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Managers refuse a change that exceeds one of these limits.
const (
	// MaxAddresses limits the floating addresses of a swarm.
	MaxAddresses       = 16
	maxConstraints     = 16
	maxConstraintBytes = 512
)

// ParseAddress returns the canonical form of an IP address that can be a floating address.
func ParseAddress(text string) (string, error) {
	if strings.Contains(text, ",") {
		return "", errors.New("want one address without options; repeat the flag for another")
	}
	if p, err := netip.ParsePrefix(text); err == nil {
		return "", fmt.Errorf("want an address without a prefix length: %s", p.Addr())
	}
	a, err := netip.ParseAddr(text)
	switch {
	case err != nil:
		return "", errors.New("want an IPv4 or IPv6 address, such as 192.0.2.10")
	case !a.Unmap().IsGlobalUnicast():
		return "", errors.New("want a unicast address that is neither loopback nor link-local")
	case a.Zone() != "":
		return "", errors.New("want an address without a zone")
	}
	return a.Unmap().String(), nil
}

// Parse parses "ADDRESS" or "address=ADDRESS,constraint=C,announce=false". The result is valid.
func Parse(text string) (*modelv1.FloatingAddress, error) {
	a := &modelv1.FloatingAddress{}
	for i, option := range strings.Split(text, ",") {
		if !strings.Contains(option, "=") && (i == 0 || strings.ContainsAny(option, ".:")) {
			option = "address=" + strings.TrimSpace(option)
		}
		if err := setOption(a, option); err != nil {
			return nil, err
		}
	}
	if err := Validate(a); err != nil {
		return nil, err
	}
	return a, nil
}

func setOption(a *modelv1.FloatingAddress, option string) (err error) {
	switch key, value, _ := strings.Cut(strings.TrimSpace(option), "="); key {
	case "address":
		if a.GetAddress() != "" {
			return errors.New("want one address; repeat the flag for another")
		}
		a.Address, err = ParseAddress(value)
	case "constraint":
		a.Constraints = append(a.Constraints, value)
	case "announce":
		if value != "true" && value != "false" {
			return fmt.Errorf("announce %q: want true or false", value)
		}
		a.Unannounced = value == "false"
	default:
		return fmt.Errorf("unknown option %q: want address, constraint or announce", key)
	}
	return err
}

// Validate returns the first fault of an address or its options. It ignores the candidates.
func Validate(a *modelv1.FloatingAddress) error {
	switch canonical, err := ParseAddress(a.GetAddress()); {
	case err != nil:
		return err
	case canonical != a.GetAddress():
		return fmt.Errorf("want the canonical form %s", canonical)
	case len(a.GetConstraints()) > maxConstraints:
		return fmt.Errorf("%d constraints: at most %d", len(a.GetConstraints()), maxConstraints)
	case len(a.GetConstraints()) > 0 && a.GetUnannounced():
		return errors.New("a constraint has no effect with announce=false: every node serves the address")
	}
	for _, text := range a.GetConstraints() {
		if len(text) > maxConstraintBytes {
			return fmt.Errorf("constraint of %d bytes: at most %d", len(text), maxConstraintBytes)
		}
		if _, err := constraint.Parse(text); err != nil {
			return err
		}
	}
	return nil
}

// Format returns an address with its options, in the syntax of Parse.
func Format(a *modelv1.FloatingAddress) string {
	text := strings.Join(append([]string{a.GetAddress()}, a.GetConstraints()...), ",constraint=")
	if a.GetUnannounced() {
		text += ",announce=false"
	}
	return text
}

// Find returns the element of list with the address, or nil.
func Find(list []*modelv1.FloatingAddress, address string) *modelv1.FloatingAddress {
	for _, a := range list {
		if a.GetAddress() == address {
			return a
		}
	}
	return nil
}

// IsAnnounced reports whether a node should hold a. It is false for nil.
func IsAnnounced(a *modelv1.FloatingAddress) bool { return a != nil && !a.GetUnannounced() }

// Edit returns a sorted copy of list without the addresses in remove, and with those in add. An address that list has keeps its
// candidates. The error names all faults.
func Edit(list, add []*modelv1.FloatingAddress, remove []string) ([]*modelv1.FloatingAddress, error) {
	var f faults.List
	edited := map[string]*modelv1.FloatingAddress{}
	for _, a := range list {
		edited[a.GetAddress()] = a
	}
	for _, text := range remove {
		address, err := ParseAddress(text)
		f.AddError(fmt.Sprintf("floating address %.60q", text), err)
		delete(edited, address)
	}
	for _, a := range add {
		f.AddError(fmt.Sprintf("floating address %.60q", a.GetAddress()), Validate(a))
		edited[a.GetAddress()] = &modelv1.FloatingAddress{
			Address: a.GetAddress(), Constraints: a.GetConstraints(), Unannounced: a.GetUnannounced(),
			Candidates: Find(list, a.GetAddress()).GetCandidates(),
		}
	}
	f.Check(len(edited) <= MaxAddresses, "%d floating addresses: at most %d", len(edited), MaxAddresses)
	if err := f.Err("swarm"); err != nil {
		return nil, err
	}
	return slices.SortedFunc(maps.Values(edited), func(a, b *modelv1.FloatingAddress) int { return IP(a).Compare(IP(b)) }), nil
}

// IP returns the IP address of a, or the zero value if a is not valid.
func IP(a *modelv1.FloatingAddress) netip.Addr {
	ip, _ := netip.ParseAddr(a.GetAddress())
	return ip
}

// SubnetOf returns the first of the subnets that contains ip, or the zero value.
func SubnetOf(subnets []string, ip netip.Addr) netip.Prefix {
	for _, text := range subnets {
		if p, err := netip.ParsePrefix(text); err == nil && p.Contains(ip) {
			return p
		}
	}
	return netip.Prefix{}
}

// ExplainCommand returns the command that shows the holder of an address. It parses the address, so that no other text from a node
// reaches the shell of an operator.
func ExplainCommand(address string) string {
	ip, _ := netip.ParseAddr(address)
	return "ctl explain " + ip.WithZone("").String()
}

// Changes describes the differences of two lists, without those of candidates. The texts enter the audit trail, which is part of the
// state, so they must not change.
func Changes(old, now []*modelv1.FloatingAddress) (texts []string) {
	for _, a := range old {
		if Find(now, a.GetAddress()) == nil {
			texts = append(texts, "floating address "+a.GetAddress()+" removed")
		}
	}
	for _, a := range now {
		switch was := Find(old, a.GetAddress()); {
		case was == nil:
			texts = append(texts, "floating address "+Format(a)+" added")
		case Format(was) != Format(a):
			texts = append(texts, "floating address changed to "+Format(a))
		}
	}
	return texts
}
