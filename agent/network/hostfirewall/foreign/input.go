package foreign

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// This file finds out what the firewalls of other programs do with a new connection to the host. The source of that connection is
// not known, so a rule can also "maybe" match.

// A Connection is a new connection from another machine to a port of the host.
type Connection struct {
	// Link and LinkIndex identify the link at which it arrives.
	Link      string
	LinkIndex int
	IPv6      bool
	// Protocol is "tcp" or "udp".
	Protocol string
	Port     uint16

	// fromStranger is true if the connection has a source that no rule names. Otherwise it can have any source.
	fromStranger bool
}

// sourceMatch returns whether the connection has one of the sources that a rule names.
func (c Connection) sourceMatch() match {
	if c.fromStranger {
		return never
	}
	return maybe
}

// A match says whether a rule selects a connection. That of several conditions is their minimum.
type match int

const (
	never match = iota
	maybe
	always
)

func matchIf(is bool) match {
	if is {
		return always
	}
	return never
}

func (m match) invertedIf(inverted bool) match {
	if inverted {
		return always - m
	}
	return m
}

// An effect is what a rule does with a connection.
type effect struct {
	match   match
	verdict verdict
	target  string
}

type inputRule func(Connection) effect

// An InputFilter is a chain of another program at the input hook, with its subchains.
type InputFilter struct {
	Chain Chain
	// Program is "firewalld", "ufw", "iptables" or "nftables".
	Program string

	policyDrop bool
	chains     map[string][]inputRule // of the whole table
}

// ReadInputFilters returns the filters of nftables and of both kinds of iptables. With an error, it also returns those that it has
// read. It acts on the namespace of the calling thread, and so do the methods of the filters.
func ReadInputFilters(ctx context.Context) (filters []*InputFilter, err error) {
	var errs []error
	for _, family := range []struct {
		name, iptables string
		number         uint8
	}{{"inet", "", unix.NFPROTO_INET}, {"ip", "iptables-nft", unix.NFPROTO_IPV4}, {"ip6", "ip6tables-nft", unix.NFPROTO_IPV6}} {
		found, err := readInputChains(family.name, family.number)
		for i, f := range found {
			if family.iptables != "" && f.Chain.Table == "filter" && f.Chain.Name == "INPUT" {
				// Only iptables can read its own matches. Without it, they count as unknown conditions.
				if listing, err := runLegacy(ctx, "", family.iptables, "-S"); err == nil {
					found[i] = parseInputFilter(f.Chain, listing)
				}
			}
		}
		filters, errs = append(filters, found...), append(errs, err)
	}
	for _, f := range legacyFirewalls {
		used, err := f.isInUse()
		if used {
			var listing string
			if listing, err = runLegacy(ctx, "", f.program, "-S"); err == nil {
				filters = append(filters, parseInputFilter(f.chain("INPUT"), listing))
			}
		}
		errs = append(errs, err)
	}
	for _, f := range filters {
		f.recognizeFrontEnd()
	}
	if err := errors.Join(errs...); err != nil {
		return filters, fmt.Errorf("read the input rules of the host: %w", err)
	}
	return filters, nil
}

// recognizeFrontEnd sets Program to the program that has written the rules, if that is a known one.
func (f *InputFilter) recognizeFrontEnd() {
	calls := func(chain string) bool {
		return slices.ContainsFunc(f.chains[f.Chain.Name], func(r inputRule) bool { return r(Connection{}).target == chain })
	}
	switch {
	case isFirewalldTable(f.Chain.Table), calls("INPUT_direct"):
		f.Program = "firewalld"
	case calls("ufw-before-input"), calls("ufw6-before-input"):
		if len(f.chains["ufw-before-input"])+len(f.chains["ufw6-before-input"]) > 0 { // "ufw disable" leaves the empty chains
			f.Program = "ufw"
		}
	}
}

// Refuses reports whether the filter refuses the connection, whichever source it has.
func (f *InputFilter) Refuses(c Connection) bool { return f.refuses(c, false) }

// RefusesByDefault is like Refuses, for a source that no rule names. It ignores the rules that select only some packets.
func (f *InputFilter) RefusesByDefault(c Connection) bool { return f.refuses(c, true) }

func (f *InputFilter) refuses(c Connection, onlyDefault bool) bool {
	if f.Chain.Family != "inet" && c.IPv6 != (f.Chain.Family == "ip6") {
		return false
	}
	c.fromStranger = onlyDefault
	o := f.walkOf(c).outcomeOf(f.Chain.Name)
	return !o.mayAccept && (f.policyDrop || !o.mayReturn)
}

// Route returns the chains that the connection can enter. A chain has the value false if none of its rules lets the connection pass, so
// that a rule at the end of the chain would have no effect.
func (f *InputFilter) Route(c Connection) map[string]bool {
	w, passes := f.walkOf(c), map[string]bool{}
	w.outcomeOf(f.Chain.Name)
	for chain, o := range w.known {
		passes[chain] = o.mayReturn
	}
	return passes
}

func (f *InputFilter) walkOf(c Connection) walk {
	return walk{chains: f.chains, connection: c, known: map[string]outcome{}}
}

// An outcome is what a chain can do with a connection, besides refusing it.
type outcome struct{ mayAccept, mayReturn bool }

// A walk follows a connection through the chains of a table, on all ways that it can take.
type walk struct {
	chains     map[string][]inputRule
	connection Connection
	known      map[string]outcome
}

func (w walk) outcomeOf(chain string) outcome {
	o, isKnown := w.known[chain]
	if !isKnown {
		w.known[chain] = outcome{mayAccept: true} // for a loop, which only a table that has changed during the read can have
		o = w.follow(w.chains[chain])
		w.known[chain] = o
	}
	return o
}

func (w walk) follow(rules []inputRule) (o outcome) {
	for _, rule := range rules {
		e := rule(w.connection)
		if e.match == never || e.match == maybe && w.connection.fromStranger && e.verdict != verdictReturn {
			continue
		}
		continues := false
		switch e.verdict {
		case verdictNone:
			continues = true
		case verdictAccept, verdictUnknown:
			o.mayAccept = true
		case verdictReturn:
			o.mayReturn = true
		case verdictJump:
			called := w.outcomeOf(e.target)
			o.mayAccept, continues = o.mayAccept || called.mayAccept, called.mayReturn
		case verdictGoto:
			called := w.outcomeOf(e.target)
			o = outcome{o.mayAccept || called.mayAccept, o.mayReturn || called.mayReturn}
		}
		if e.match == always && !continues {
			return o
		}
	}
	o.mayReturn = true
	return o
}

// parseInputFilter reads the output of "iptables -S".
func parseInputFilter(chain Chain, listing string) *InputFilter {
	f := &InputFilter{Chain: chain, Program: "iptables", chains: map[string][]inputRule{}}
	for _, words := range splitLegacyListing(listing) {
		switch {
		case len(words) < 2:
		case words[0] == "-P" && words[1] == chain.Name:
			f.policyDrop = slices.Contains(words, "DROP")
		case words[0] == "-N":
			f.chains[words[1]] = nil
		case words[0] == "-A":
			f.chains[words[1]] = append(f.chains[words[1]], func(c Connection) effect { return f.effectOfOptions(words[2:], c) })
		}
	}
	return f
}

// effectOfOptions evaluates a rule of iptables. An option that it does not know may match.
func (f *InputFilter) effectOfOptions(words []string, c Connection) effect {
	e := effect{match: always}
	for i := 0; i+1 < len(words); i++ {
		value, condition := words[i+1], always
		switch words[i] {
		case "!", "src": // the latter is the second value of --match-set
			continue
		case "-j", "-g":
			e.verdict = verdictOfTarget(value)
			if _, isChain := f.chains[value]; isChain {
				e.verdict, e.target = map[string]verdict{"-j": verdictJump, "-g": verdictGoto}[words[i]], value
			}
			return e // the remaining options belong to the target
		case "-m", "--comment":
		case "-p":
			condition = matchIf(protocolNumber(value) == protocolNumber(c.Protocol))
		case "-i":
			prefix, isWildcard := strings.CutSuffix(value, "+")
			condition = matchIf(value == c.Link || isWildcard && strings.HasPrefix(c.Link, prefix))
		case "-s", "--src-range", "--match-set":
			condition = c.sourceMatch()
		case "-d": // ufw accepts mDNS and UPnP at their multicast addresses, which lead to no port of a service
			if condition = maybe; isMulticast(value) {
				condition = never
			}
		case "--dport", "--dports":
			condition = matchIf(listsPort(value, c.Port))
		case "--ctstate", "--state":
			condition = matchIf(slices.Contains(strings.Split(value, ","), "NEW"))
		default:
			e.match = min(e.match, maybe)
			continue // the option can be without a value
		}
		e.match = min(e.match, condition.invertedIf(i > 0 && words[i-1] == "!"))
		i++
	}
	return e
}

func isMulticast(prefix string) bool {
	p, _ := netip.ParsePrefix(prefix)
	return p.Addr().IsMulticast()
}

// listsPort reports whether a list of iptables, such as "22,8000:8080", has a port.
func listsPort(list string, port uint16) bool {
	return slices.ContainsFunc(strings.Split(list, ","), func(item string) bool {
		bounds := strings.Split(item, ":")
		first, _ := strconv.Atoi(bounds[0]) // iptables lists ports as numbers
		last, _ := strconv.Atoi(bounds[len(bounds)-1])
		return first <= int(port) && int(port) <= last
	})
}

// protocolNumber returns the number of TCP or UDP, and 0 for other protocols. iptables lists a number on a host without
// /etc/protocols.
func protocolNumber(name string) uint8 {
	switch name {
	case "tcp", "6":
		return unix.IPPROTO_TCP
	case "udp", "17":
		return unix.IPPROTO_UDP
	}
	return 0
}
