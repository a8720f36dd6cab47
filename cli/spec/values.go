package spec

import (
	"fmt"
	"maps"
	"math/big"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	units "github.com/docker/go-units"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/containerspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// quote quotes text as the user typed it. It escapes only what a terminal would not show.
func quote(text string) string {
	if !utf8.ValidString(text) || strings.ContainsFunc(text, func(r rune) bool { return !strconv.IsPrint(r) }) {
		return strconv.Quote(text)
	}
	return `"` + text + `"`
}

func (p *parser) any(names ...string) bool { return slices.ContainsFunc(names, p.f.IsSet) }

// set stores what parse returns for the flag with the given name. Without the flag, the setting stays unchanged.
func set[T any](p *parser, to *T, name string, parse func(name string) T) {
	if p.f.IsSet(name) {
		*to = parse(name)
	}
}

// parseEach returns what parse returns for each value of a flag. It refuses and omits the values with an error.
func parseEach[T any](p *parser, name string, parse func(text string) (T, error)) (out []T) {
	for _, text := range p.f.StringSlice(name) {
		v, err := parse(text)
		if err != nil {
			p.refuse(name, text, err)
			continue
		}
		out = append(out, v)
	}
	return out
}

// count parses a whole number of at least 0.
func (p *parser) count(name string) uint64 {
	n, err := ParseCount(p.f.String(name))
	if err != nil {
		p.check(false, "--"+name+" "+err.Error())
	}
	return n
}

// ParseCount parses a whole number from 0 to 2³¹.
func ParseCount(text string) (uint64, error) {
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil || n > 1<<31 {
		return 0, fmt.Errorf("%s: want a whole number from 0 to %d", quote(text), 1<<31)
	}
	return n, nil
}

func (p *parser) between(name string, low, high int64) int64 {
	text := p.f.String(name)
	n, err := strconv.ParseInt(text, 10, 64)
	p.check(err == nil && n >= low && n <= high,
		fmt.Sprintf("--%s %s: want a whole number from %d to %d", name, quote(text), low, high))
	return n
}

// duration parses "1m30s". It rejects a number without a unit.
func (p *parser) duration(name string) int64 {
	text := p.f.String(name)
	d, err := time.ParseDuration(text)
	p.check(err == nil && d >= 0, fmt.Sprintf(`--%s %s: want a duration such as "10s" or "1m30s"`, name, quote(text)))
	return int64(d)
}

func (p *parser) ratio(name string) float64 {
	text := p.f.String(name)
	r, err := strconv.ParseFloat(text, 64)
	p.check(err == nil && r >= 0 && r <= 1, fmt.Sprintf("--%s %s: want a ratio from 0 to 1", name, quote(text)))
	return r
}

// cpus parses "1.5" and returns it in billionths of a CPU.
func (p *parser) cpus(name string) int64 {
	text := p.f.String(name)
	n, err := ParseCPUs(text)
	p.check(err == nil, fmt.Sprintf("--%s %s: want a number of CPUs such as 0.5", name, quote(text)))
	return n
}

// ParseCPUs parses "1.5", and returns billionths of a CPU.
func ParseCPUs(text string) (int64, error) {
	if len(text) > 32 || strings.ContainsAny(text, "/eExXpP_") {
		return 0, fmt.Errorf("not a number") // reject exponents, which could make the number huge
	}
	r, ok := new(big.Rat).SetString(text)
	if !ok {
		return 0, fmt.Errorf("not a number")
	}
	nano := r.Mul(r, big.NewRat(1e9, 1))
	if !nano.IsInt() || nano.Sign() < 0 || !nano.Num().IsInt64() {
		return 0, fmt.Errorf("out of range")
	}
	return nano.Num().Int64(), nil
}

func (p *parser) bytes(name string) int64 {
	n, err := ParseBytes(p.f.String(name))
	p.check(err == nil, fmt.Sprintf(`--%s %s: want a size such as "512m" or "2g"`, name, quote(p.f.String(name))))
	return n
}

// ParseBytes parses a size such as "512m" or "1.5GiB".
func ParseBytes(text string) (int64, error) {
	n, err := units.RAMInBytes(text)
	if err != nil || n < 0 {
		return 0, fmt.Errorf("size %s", quote(text))
	}
	return n, nil
}

// words parses a command line. The error does not quote it, because it can contain a
// password.
func (p *parser) words(name string) []string {
	out, whole := splitWords(p.f.String(name))
	p.check(whole, fmt.Sprintf("--%s: a quote is not closed, or nothing follows the last backslash", name))
	return out
}

// splitWords splits a command line at white space. Quotes and backslashes work as in a
// shell. All other characters, such as "&", ";", "(" and "`", are literal, because no
// shell runs the command. whole is false if a quote or an escape is not closed.
func splitWords(line string) (words []string, whole bool) {
	var word strings.Builder
	inWord, escaped, quote := false, false, rune(0)
	for _, r := range line {
		switch {
		case escaped:
			escaped = false
			word.WriteRune(r)
		case r == '\\' && quote != '\'':
			inWord, escaped = true, true
		case r == quote:
			quote = 0
		case quote == 0 && (r == '"' || r == '\''):
			inWord, quote = true, r
		case quote == 0 && strings.ContainsRune(" \t\r\n", r):
			if inWord {
				words = append(words, word.String())
			}
			inWord = false
			word.Reset()
		default:
			inWord = true
			word.WriteRune(r)
		}
	}
	if inWord {
		words = append(words, word.String())
	}
	return words, quote == 0 && !escaped
}

// pairs parses "key=value" or "key" into a copy of onto.
func (p *parser) pairs(name string, onto map[string]string) map[string]string {
	out := map[string]string{}
	maps.Copy(out, onto)
	for _, text := range p.f.StringSlice(name) {
		k, v, _ := strings.Cut(text, "=")
		k = strings.TrimSpace(k)
		p.check(k != "", fmt.Sprintf("--%s %s: want KEY=VALUE", name, quote(text)))
		out[k] = v
	}
	if len(out) == 0 {
		return nil
	}
	return out
}

// preferences parses "spread=node.labels.zone".
func (p *parser) preferences(name string) []string {
	var out []string
	for _, text := range p.f.StringSlice(name) {
		kind, over, ok := strings.Cut(text, "=")
		over = strings.TrimSpace(over)
		good := ok && strings.TrimSpace(kind) == "spread" && over != ""
		p.check(good, fmt.Sprintf("--%s %s: want spread=node.labels.NAME", name, quote(text)))
		out = append(out, over)
	}
	return out
}

// hosts parses entries as splitHost does and returns them in the format of hosts(5): "address name".
func (p *parser) hosts(name string) []string {
	var out []string
	for _, text := range p.f.StringSlice(name) {
		host, address := splitHost(text)
		_, err := netip.ParseAddr(address)
		p.check((err == nil || address == clusterspec.HostGateway) && host != "", fmt.Sprintf("--%s %s: want NAME:ADDRESS with an IPv4 or IPv6 address, or host-gateway", name, quote(text)))
		out = append(out, address+" "+host)
	}
	return out
}

// splitHost splits "name:address" or "name=address". Brackets around the address are optional.
func splitHost(text string) (name, address string) {
	name, address, found := strings.Cut(text, "=")
	if !found {
		name, address, _ = strings.Cut(text, ":")
	}
	return name, strings.Trim(address, "[]")
}

func (p *parser) ulimits(name string) []*modelv1.Ulimit {
	var out []*modelv1.Ulimit
	for _, text := range p.f.StringSlice(name) {
		u, err := units.ParseUlimit(text)
		if err != nil {
			p.check(false, fmt.Sprintf("--%s %s: want NAME=SOFT[:HARD], such as nofile=1024:2048", name, quote(text)))
			continue
		}
		out = append(out, &modelv1.Ulimit{Name: u.Name, Soft: u.Soft, Hard: u.Hard})
	}
	return out
}

// capabilities returns the capabilities of a flag as the kernel spells them, and whether the flag also has
// RESET.
func (p *parser) capabilities(name string) (out []string, reset bool) {
	for _, c := range p.f.StringSlice(name) {
		c = strings.ToUpper(strings.TrimSpace(c))
		if c == "RESET" {
			reset = true
			continue
		}
		out = append(out, containerspec.CapabilityName(c))
	}
	return out, reset
}

// Entrypoint returns the words of the flag --entrypoint: nil if it is not set, and one empty word for no entrypoint.
func Entrypoint(f Flags) ([]string, error) {
	p := &parser{f: f}
	words := p.words("entrypoint")
	if len(words) == 0 && f.IsSet("entrypoint") {
		words = []string{""}
	}
	return words, p.err()
}
