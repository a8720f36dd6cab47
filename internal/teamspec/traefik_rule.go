package teamspec

import (
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/lazy"
)

// maxRuleBytes limits the rule of a router. A longer one is refused.
const maxRuleBytes = 4096

// traefikRule checks that a router gets only requests for the hosts of the team.
func (c *Check) traefikRule(p place, rule string) {
	hosts, ok := hostsOfRule(rule)
	c.require(p, ok, "the Traefik rule %s, in which not each alternative requires a Host(`NAME`)", shown(rule))
	domains := Allowed(c.team, AllowHost)
	for _, host := range hosts {
		if !slices.ContainsFunc(domains, func(d string) bool { return coversHost(d, host) }) {
			c.named(AllowHost, "host name", host, "")
		}
	}
}

// hostsOfRule returns the host names in a rule, for which Traefik also requests certificates. ok is true if the rule matches
// no request for another host.
func hostsOfRule(rule string) (hosts []string, ok bool) {
	if len(rule) > maxRuleBytes {
		return nil, false
	}
	p := ruleParser{rest: rule}
	limited := p.alternatives()
	return p.hosts, limited && !p.invalid && strings.TrimSpace(p.rest) == ""
}

// A ruleParser reads the part of Traefik's rules that has one meaning in all versions: matchers with plain strings, "!", "&&",
// "||" and parentheses. Each method reports whether its expression matches only requests for hosts.
type ruleParser struct {
	rest    string
	hosts   []string
	invalid bool
}

// take consumes the token if it comes next.
func (p *ruleParser) take(token string) (found bool) {
	p.rest, found = strings.CutPrefix(strings.TrimLeft(p.rest, " \t\n"), token)
	return found
}

func (p *ruleParser) expect(token string) { p.invalid = !p.take(token) || p.invalid }

func (p *ruleParser) alternatives() bool {
	limited := p.conditions()
	for p.take("||") {
		limited = p.conditions() && limited
	}
	return limited
}

func (p *ruleParser) conditions() bool {
	limited := p.operand()
	for p.take("&&") {
		limited = p.operand() || limited
	}
	return limited
}

func (p *ruleParser) operand() bool {
	switch {
	case p.take("!"):
		p.operand()
		return false
	case p.take("("):
		defer p.expect(")")
		return p.alternatives()
	}
	return p.matcher()
}

// narrowingMatchers are the matchers that do not concern the host, in lower case.
const narrowingMatchers = "path pathprefix pathregexp method header headers headerregexp headersregexp query queryregexp clientip"

var plainHost = lazy.Regexp(`^` + hostName + `$`)

func (p *ruleParser) matcher() bool {
	name, rest, _ := strings.Cut(p.rest, "(")
	name, p.rest = strings.ToLower(name), rest
	p.invalid = p.invalid || name != "host" && !isListed(narrowingMatchers, name)
	for more := true; more; more = p.take(",") {
		switch value := strings.ToLower(p.text()); {
		case name != "host":
		case plainHost().MatchString(value):
			p.hosts = append(p.hosts, value)
		default:
			p.invalid = true
		}
	}
	p.expect(")")
	return name == "host"
}

// text consumes a string without escapes.
func (p *ruleParser) text() string {
	quote := "`"
	if !p.take(quote) {
		quote = `"`
		p.expect(quote)
	}
	value, rest, closed := strings.Cut(p.rest, quote)
	p.rest, p.invalid = rest, p.invalid || !closed || quote == `"` && strings.Contains(value, `\`)
	return value
}
