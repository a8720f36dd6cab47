package foreign

import (
	"slices"
	"strings"
)

// This file decides where the rules of an [Exception] belong. It does not read or change the kernel.

// A place is a position in a chain: before the rule with an index, or at the end if there is no such rule.
type place struct {
	chain *foreignChain
	index int
}

// A step is a place that every forwarded packet passes, unless an earlier rule has accepted or refused it.
type step struct {
	place
	rule foreignRule
	// enters is true if the rule leads to a chain whose rules are the next steps.
	enters bool
	// editable is true if no other way leads here. A chain that is also called for packets to the host, or by a rule for
	// blocked clients, must not get a rule that accepts.
	editable bool
}

// A path is the way through a chain of the forward hook and its subchains, for a packet that no specific rule matches.
type path struct {
	table *foreignTable
	steps []step
	// end is where the path ends. Its rule is a catch-all rule, or the zero value if the policy decides.
	end step
	// unreachable is a chain that has a specific rule after the catch-all rule, or nil.
	unreachable *foreignChain
	entered     map[*foreignChain]bool
}

// trace returns the path that begins with a chain of the forward hook.
func (t *foreignTable) trace(base *foreignChain) *path {
	p := &path{table: t, entered: map[*foreignChain]bool{}}
	p.end = p.follow(base, true)
	return p
}

// follow adds the steps of a chain. It returns the catch-all rule that accepts or refuses, or else the place where packets leave
// the chain.
func (p *path) follow(c *foreignChain, editable bool) step {
	p.entered[c] = true
	for i, r := range c.rules {
		s := step{place: place{c, i}, rule: r, editable: editable}
		switch {
		case r.scope != allPackets, r.verdict == verdictNone, r.verdict == verdictUnknown:
			p.steps = append(p.steps, s)
			continue
		case r.verdict == verdictReturn:
			return step{place: s.place, editable: editable}
		case r.verdict == verdictJump, r.verdict == verdictGoto:
			s = p.call(s)
			if s.rule.verdict == verdictNone && r.verdict == verdictJump {
				continue
			}
		}
		if s.rule.refuses() && p.table.reaches(c.rules[i+1:], isSpecificRefusal) {
			p.unreachable = c
		}
		return s
	}
	return step{place: place{c, len(c.rules)}, editable: editable}
}

// call adds a rule that sends all packets to another chain, and the steps of that chain. It returns the same as follow.
func (p *path) call(s step) step {
	target := p.table.byName[s.rule.target]
	s.enters = target != nil && !target.isFilter() && !p.entered[target]
	p.steps = append(p.steps, s)
	if !s.enters {
		return step{place: s.place} // packets leave such a chain in several places
	}
	before, isShared := len(p.steps)-1, target.references > 1
	end := p.follow(target, s.editable && !isShared)
	if isShared && end.rule.refuses() && !p.table.mayAccept(target.rules...) {
		// Such a chain is a way to refuse, and its conditions only choose the answer or the log. So the call is the catch-all rule.
		p.steps, p.unreachable = p.steps[:before], nil
		return step{place: s.place, rule: end.rule, editable: s.editable}
	}
	return end
}

func isSpecificRefusal(r foreignRule) bool {
	return r.scope == somePackets && (r.refuses() || r.verdict == verdictUnknown)
}

// beginOfDefault returns the index of the first step that belongs to the default, or len(p.steps) if the default is only p.end.
// Firewalls often log the packets that they are about to refuse, and reject each protocol with its own kind of answer. A packet
// that the exception accepts must not appear in the log as blocked.
func (p *path) beginOfDefault() int {
	begin := p.beginOfLast(func(s step) bool { return s.rule.onlyLogs() || s.rejectsProtocol() })
	// An appended rule also stands directly before the policy. Unless TCP is among them, such rules are there to block a protocol.
	rejectsTCP := slices.ContainsFunc(p.steps[begin:], func(s step) bool { return s.rejectsProtocol() && !s.rule.excludesTCP })
	if p.end.rule.verdict == verdictNone && !rejectsTCP {
		return p.beginOfLast(func(s step) bool { return s.rule.onlyLogs() })
	}
	return begin
}

// beginOfLast returns the index of the first of the last steps that fulfil is, or len(p.steps). It skips the calls of subchains.
func (p *path) beginOfLast(is func(step) bool) int {
	begin := len(p.steps)
	for i, s := range slices.Backward(p.steps) {
		switch {
		case is(s):
			begin = i
		case !s.enters:
			return begin
		}
	}
	return begin
}

// rejectsProtocol reports whether the step can be the answer of a default for one protocol. A rule of "ufw route" never is.
func (s step) rejectsProtocol() bool {
	return s.rule.scope == oneProtocol && s.rule.verdict == verdictReject && !strings.HasSuffix(s.chain.Name, "-user-forward")
}

// placeBefore returns the latest safe place that is not after the step with an index. ok is false if there is none.
func (p *path) placeBefore(index int) (at place, ok bool) {
	s := p.end
	if index < len(p.steps) {
		s = p.steps[index]
	}
	for _, previous := range slices.Backward(p.steps[:index]) {
		// A subchain that begins with the default is left alone: its owner may flush it at each reload.
		if s.editable && s.index > 0 {
			break
		}
		if !previous.enters && p.table.mayRefuse(previous.rule) {
			return place{}, false
		}
		s = previous
	}
	return s.place, s.editable
}

// An edit brings the rules of the exception in one table to their places.
type edit struct {
	// clear contains the chains whose rules of the exception are deleted.
	clear []*foreignChain
	// insert contains the places that then get both rules.
	insert []place
}

// A tablePlan is the edit that a table needs, with what is wrong until then.
type tablePlan struct {
	edit
	findings  []Finding
	filtering []Chain
}

func (p *tablePlan) find(c *foreignChain, problem Problem) {
	p.findings = append(p.findings, Finding{Chain: c.Chain, Problem: problem})
}

// plan compares the rules of the exception with the places where they belong.
func (t *foreignTable) plan() tablePlan {
	var plan tablePlan
	if t.belongsToFirewalld() {
		return plan
	}
	keep := map[*foreignChain]bool{}
	for _, c := range t.chains {
		if c.forwardHook {
			keep[t.planHook(c, &plan)] = true
		}
	}
	for _, c := range t.chains {
		if len(c.own) > 0 && !keep[c] {
			plan.clear = append(plan.clear, c)
		}
	}
	return plan
}

// planHook adds to the plan what one chain of the forward hook needs. It returns the chain whose rules of the exception can
// stay, or nil.
func (t *foreignTable) planHook(base *foreignChain, plan *tablePlan) (keep *foreignChain) {
	p := t.trace(base)
	refusing, problem := p.end.chain, RefusesByLastRule
	if p.end.rule.verdict == verdictNone {
		refusing, problem = base, DropsByPolicy
	}
	refusesRest := p.end.rule.refuses() || problem == DropsByPolicy && base.policyDrop
	specific := len(p.steps)
	if refusesRest {
		specific = p.beginOfDefault()
	}
	at, hasPlace := p.placeBefore(specific)
	accepted, skipsRules := p.effectOfOwnRules(specific)
	if skipsRules {
		plan.find(base, RulesSkipped)
	}
	if slices.ContainsFunc(p.steps[:specific], p.mayRefuse) {
		plan.filtering = append(plan.filtering, base.Chain)
	}
	switch {
	case !refusesRest && skipsRules:
		return nil
	case !refusesRest:
		return base // a firewall that reloads has no default for a moment, and then needs the rules again
	case !hasPlace:
		plan.find(refusing, NoSafePlace)
		return nil
	case !accepted:
		plan.find(refusing, problem)
	}
	if p.unreachable != nil {
		plan.find(p.unreachable, RuleAfterCatchAll)
	}
	if at.hasOwnRules() {
		return at.chain
	}
	plan.insert = append(plan.insert, at)
	return nil
}

func (p *path) mayRefuse(s step) bool { return !s.enters && p.table.mayRefuse(s.rule) }

// effectOfOwnRules reports whether the path has both rules of the exception, and whether one of them precedes a step that may
// refuse packets. Only the first steps, up to the index specific, count as such.
func (p *path) effectOfOwnRules(specific int) (accepted, skipsRules bool) {
	have := map[direction]bool{}
	for i, s := range append(slices.Clip(p.steps), p.end) {
		for _, own := range s.chain.own {
			if own.before <= s.index {
				have[own.own] = true
			}
		}
		skipsRules = skipsRules || len(have) > 0 && i < specific && p.mayRefuse(s)
	}
	return have[fromLink] && have[toLink], skipsRules
}

// hasOwnRules reports whether the chain has exactly the two rules of the exception, at this place. Rules that only accept or log
// may follow them. Otherwise two programs that both want to be last would move their rules forever.
func (p place) hasOwnRules() bool {
	own := p.chain.own
	if len(own) != 2 || own[0].own == own[1].own || own[1].before > p.index {
		return false
	}
	return !slices.ContainsFunc(p.chain.rules[own[0].before:p.index], func(r foreignRule) bool {
		return r.verdict != verdictAccept && !r.onlyLogs()
	})
}

// correction returns the edit that brings the rules of the exception to their places.
func (t *foreignTable) correction() edit { return t.plan().edit }

// removal returns the edit that deletes all rules of the exception.
func (t *foreignTable) removal() edit {
	return edit{clear: slices.DeleteFunc(slices.Clone(t.chains), func(c *foreignChain) bool { return len(c.own) == 0 })}
}
