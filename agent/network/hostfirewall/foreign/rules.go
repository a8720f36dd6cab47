package foreign

import "slices"

// This file has the model of another program's table, which is the same for nftables and for legacy iptables. It keeps only
// what decides where the rules of an [Exception] belong.

// A verdict is what a rule does with the packets that it matches.
type verdict int

const (
	// verdictNone leaves the packet to the next rule.
	verdictNone verdict = iota
	verdictAccept
	verdictDrop
	verdictReject
	verdictJump
	verdictGoto
	verdictReturn
	// verdictUnknown is a verdict map, a queue or a target of iptables that this package does not know.
	verdictUnknown
)

// A scope says which packets a rule matches.
type scope int

const (
	// allPackets is a rule without conditions. Besides its verdict, it at most counts and logs.
	allPackets scope = iota
	// oneProtocol is a rule whose only condition is the protocol, such as TCP, or a set of protocols.
	oneProtocol
	somePackets
)

// A direction is one of the two rules of an exception.
type direction int

const (
	notOwn direction = iota
	fromLink
	toLink
)

// A foreignRule is a rule in the table of another program.
type foreignRule struct {
	scope   scope
	verdict verdict
	// target is the chain of verdictJump and verdictGoto.
	target string
	// excludesTCP is true if the rule selects one other protocol.
	excludesTCP bool
	// own is set for a rule of the exception.
	own direction
	// handle identifies a rule of nftables.
	handle uint64
}

// refuses reports whether the rule itself drops or rejects the packets that it matches.
func (r foreignRule) refuses() bool { return r.verdict == verdictDrop || r.verdict == verdictReject }

// onlyLogs reports whether the rule does nothing but log or count all packets.
func (r foreignRule) onlyLogs() bool { return r.scope == allPackets && r.verdict == verdictNone }

// A foreignChain is a chain in the table of another program.
type foreignChain struct {
	Chain
	// forwardHook is true if the kernel sends forwarded packets to the chain.
	forwardHook bool
	// filtersPrerouting is true for a filter chain of nftables at the prerouting hook.
	filtersPrerouting bool
	// policyDrop is only set for these two kinds of chains.
	policyDrop bool
	// references is the number of rules and map elements that lead to the chain.
	references int
	// rules contains the rules of other programs, and own those of the exception.
	rules []foreignRule
	own   []ownRule
}

// An ownRule is a rule of the exception.
type ownRule struct {
	foreignRule
	// before is the index of the rule of another program that follows it.
	before int
}

// add appends a rule.
func (c *foreignChain) add(r foreignRule) {
	if r.own == notOwn {
		c.rules = append(c.rules, r)
	} else {
		c.own = append(c.own, ownRule{r, len(c.rules)})
	}
}

// dockerUserChain is the chain in which Docker's manual has operators put their rules for containers.
const dockerUserChain = "DOCKER-USER"

// isFilter reports whether a last rule of this subchain that refuses all packets is a specific rule, and not the default of the
// host. That is so in an allow list, which returns the allowed packets to the calling chain. It is also so in DOCKER-USER,
// whose only purpose is to restrict containers.
func (c *foreignChain) isFilter() bool {
	return c.Name == dockerUserChain || slices.ContainsFunc(c.rules, func(r foreignRule) bool {
		return r.scope != allPackets && (r.verdict == verdictReturn || r.verdict == verdictGoto)
	})
}

// A foreignTable is the table of another program.
type foreignTable struct {
	family uint8 // as the kernel numbers it; 0 for legacy iptables
	chains []*foreignChain
	byName map[string]*foreignChain
}

// addChain appends an empty chain.
func (t *foreignTable) addChain(name Chain) *foreignChain {
	c := &foreignChain{Chain: name}
	if t.byName == nil {
		t.byName = map[string]*foreignChain{}
	}
	t.chains, t.byName[name.Name] = append(t.chains, c), c
	return c
}

// reaches reports whether one of the rules, or a rule of a chain to which they lead, fulfils is.
func (t *foreignTable) reaches(rules []foreignRule, is func(foreignRule) bool) bool {
	seen := map[*foreignChain]bool{}
	var search func([]foreignRule) bool
	search = func(rules []foreignRule) bool {
		return slices.ContainsFunc(rules, func(r foreignRule) bool {
			next := t.byName[r.target]
			if next == nil || seen[next] {
				return is(r)
			}
			seen[next] = true
			return is(r) || search(next.rules)
		})
	}
	return search(rules)
}

// mayRefuse reports whether one of the rules, or a chain to which they lead, can refuse a packet.
func (t *foreignTable) mayRefuse(rules ...foreignRule) bool {
	return t.reaches(rules, func(r foreignRule) bool { return r.refuses() || r.verdict == verdictUnknown })
}

// mayAccept reports whether one of the rules, or a chain to which they lead, can accept a packet.
func (t *foreignTable) mayAccept(rules ...foreignRule) bool {
	return t.reaches(rules, func(r foreignRule) bool { return r.verdict == verdictAccept || r.verdict == verdictUnknown })
}

// ruleParts collects what a reader finds in a rule.
type ruleParts struct {
	verdict         verdict
	target, comment string
	// links contains the conditions that a packet comes from the link of the exception, or goes there.
	links []direction
	// The other conditions: on the protocol, on the family in a table for both, on the rate of packets, and on anything else.
	hasProtocol, onlyIPv4, limited, hasOther bool
	// excludesTCP is true if the condition on the protocol selects one other protocol.
	excludesTCP bool
}

// addConditionIf records a condition that has no field of its own.
func (p *ruleParts) addConditionIf(has bool) { p.hasOther = p.hasOther || has }

// addMatch adds a match extension of iptables. text is its comment, if it is the extension for comments.
func (p *ruleParts) addMatch(name, text string) {
	switch name {
	case "comment":
		p.comment = text
	case "limit":
		p.limited = true
	default:
		p.hasOther = true
	}
}

// verdictOfTarget returns the verdict of a target of iptables that is not a chain.
func verdictOfTarget(name string) verdict {
	switch name {
	case "ACCEPT":
		return verdictAccept
	case "DROP":
		return verdictDrop
	case "REJECT":
		return verdictReject
	case "RETURN":
		return verdictReturn
	case "LOG", "NFLOG":
		return verdictNone
	}
	return verdictUnknown
}

// classify returns the rule that consists of the parts.
func (e Exception) classify(p ruleParts) foreignRule {
	r := foreignRule{verdict: p.verdict, target: p.target, excludesTCP: p.excludesTCP}
	// A limit on logs or on rejections only saves work, and a drop follows it. nft itself adds the family to "reject with icmp".
	isLimited := p.limited && p.verdict != verdictNone && p.verdict != verdictReject
	hasFamily := p.onlyIPv4 && p.verdict != verdictReject
	switch {
	case p.hasOther, isLimited:
		r.scope = somePackets
	case p.hasProtocol, hasFamily:
		r.scope = oneProtocol
	}
	if len(p.links) == 1 && r.scope == allPackets && p.verdict == verdictAccept && p.comment == e.Comment {
		r.own = p.links[0]
	}
	if len(p.links) > 0 {
		r.scope = somePackets
	}
	return r
}
