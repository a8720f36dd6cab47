// Package constraint parses the placement constraints and spread preferences of a service.
//
// Package manager/schedule compares them with nodes.
package constraint

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
)

// A Constraint is one condition on a node, "key==value" or "key!=value". Parse
// creates it; the zero Constraint matches no node.
type Constraint struct {
	Key
	Value   string
	Negated bool
	// Network is the value of a constraint on node.ip.
	Network netip.Prefix
	text    string
}

// A Key refers to one property of nodes.
type Key struct {
	Attribute Attribute
	// Label is the name of the label if Attribute refers to a label.
	Label string
}

// An Attribute is a property of a node to which a key refers.
type Attribute uint8

// The attributes of nodes.
const (
	NoAttribute Attribute = iota
	NodeID
	Hostname
	IP
	Role
	OS
	Architecture
	NodeLabel
	EngineLabel
)

// keys contains the keys without a label name, in lower case.
var keys = map[string]Attribute{
	"node.id":            NodeID,
	"node.hostname":      Hostname,
	"node.ip":            IP,
	"node.role":          Role,
	"node.platform.os":   OS,
	"node.platform.arch": Architecture,
}

const (
	labelPrefix       = "node.labels."
	engineLabelPrefix = "engine.labels."
	knownKeys         = "node.id, node.hostname, node.ip, node.role, node.platform.os, node.platform.arch, node.labels.NAME"
)

// Parse parses a constraint. Its errors quote the invalid part. Keys are not
// case-sensitive, except for the name of a label. Values are compared in full and without
// regard to case. node.ip accepts an address or a network ("10.1.0.0/16").
//
// The keys and their meaning are those of Docker Swarm. Docker accepts an unknown key,
// which then matches no node; Parse returns an error.
func Parse(s string) (Constraint, error) {
	key, value, not, ok := cutOperator(s)
	if !ok {
		return Constraint{}, fmt.Errorf(`constraint %q: want "key==value" or "key!=value"`, s)
	}
	if value == "" {
		return Constraint{}, fmt.Errorf("constraint %q: no value after the operator", s)
	}
	if strings.ContainsAny(value, "=!\n\r\t\x00") {
		return Constraint{}, fmt.Errorf("constraint %q: value %q contains an invalid character", s, value)
	}
	a, label, err := parseKey(key)
	if err != nil {
		return Constraint{}, fmt.Errorf("constraint %q: %w", s, err)
	}
	c := Constraint{Key: Key{a, label}, Value: value, Negated: not, text: s}
	switch a {
	case IP:
		if c.Network, err = parseNetwork(value); err != nil {
			return Constraint{}, fmt.Errorf("constraint %q: %w", s, err)
		}
	case Role:
		if !strings.EqualFold(value, "worker") && !strings.EqualFold(value, "manager") {
			return Constraint{}, fmt.Errorf("constraint %q: role %q: want worker or manager", s, value)
		}
	}
	return c, nil
}

// cutOperator splits s at its first operator and trims white space from both parts.
func cutOperator(s string) (key, value string, not, ok bool) {
	eq, ne := strings.Index(s, "=="), strings.Index(s, "!=")
	at := eq
	if eq < 0 || (ne >= 0 && ne < eq) {
		at, not = ne, true
	}
	if at < 0 {
		return "", "", false, false
	}
	return strings.TrimSpace(s[:at]), strings.TrimSpace(s[at+2:]), not, true
}

// parseKey returns the attribute and the label name of key.
func parseKey(key string) (a Attribute, label string, err error) {
	if key == "" {
		return 0, "", errors.New("no key before the operator")
	}
	lower := strings.ToLower(key)
	if a, ok := keys[lower]; ok {
		return a, "", nil
	}
	for prefix, a := range map[string]Attribute{labelPrefix: NodeLabel, engineLabelPrefix: EngineLabel} {
		if !strings.HasPrefix(lower, prefix) {
			continue
		}
		label = key[len(prefix):]
		if label == "" || strings.ContainsAny(label, " =!\n\r\t\x00") {
			return 0, "", fmt.Errorf("key %q: %q is not the name of a label", key, label)
		}
		return a, label, nil
	}
	return 0, "", fmt.Errorf("unknown key %q: want one of %s", key, knownKeys)
}

func parseNetwork(value string) (netip.Prefix, error) {
	if a, err := netip.ParseAddr(value); err == nil {
		a = a.Unmap().WithZone("")
		return netip.PrefixFrom(a, a.BitLen()), nil
	}
	p, err := netip.ParsePrefix(value)
	if err != nil {
		return netip.Prefix{}, fmt.Errorf("%q is neither an address nor a network", value)
	}
	return p.Masked(), nil
}

// String returns the constraint as the user typed it.
func (c Constraint) String() string { return c.text }

// Equal reports whether c and other differ at most in their white space and the case of their keys.
func (c Constraint) Equal(other Constraint) bool {
	c.text = other.text
	return c == other
}

// Contradicts reports whether no node can satisfy both constraints. It does not judge addresses and platforms, which have
// several spellings.
func (c Constraint) Contradicts(other Constraint) bool {
	switch {
	case c.Key != other.Key, c.Attribute == IP, c.Attribute == OS, c.Attribute == Architecture:
		return false
	case strings.EqualFold(c.Value, other.Value):
		return c.Negated != other.Negated
	}
	return c.Negated == other.Negated && (!c.Negated || c.Attribute == Role) // there are only two roles
}

// OfTeam returns c with a text that names the team whose constraint it is.
func (c Constraint) OfTeam(name string) Constraint {
	c.text += " of team " + name
	return c
}

// A Spread is a key. The scheduler spreads the tasks of a service evenly over its values.
type Spread struct {
	Key
	text string
}

// ParseSpread parses a spread preference. It accepts the keys of constraints, such as
// "node.labels.zone", with or without the prefix "spread=".
func ParseSpread(s string) (Spread, error) {
	key := strings.TrimSpace(s)
	if rest, ok := strings.CutPrefix(key, "spread="); ok {
		key = strings.TrimSpace(rest)
	}
	a, label, err := parseKey(key)
	if err != nil {
		return Spread{}, fmt.Errorf("placement preference %q: %w", s, err)
	}
	return Spread{Key: Key{a, label}, text: key}, nil
}

// String returns the key as the user typed it.
func (s Spread) String() string { return s.text }
