package plan

import (
	_ "embed" // for the rules
	"strings"
)

// An InputMode says how the connections to published ports get the verdict of the host's input rules.
type InputMode int

const (
	// InputIgnored is for a host without input rules, and for a swarm whose ports do not obey them yet.
	InputIgnored InputMode = iota
	// InputReplayed leads packets through the input rules, and copies the admitted ones back to their link.
	InputReplayed
	// InputClosed refuses all clients, because the kernel cannot copy packets back.
	InputClosed
)

const closedInputRules = "table ip skep {\n\tchain replay {\n\t\tmeta l4proto tcp reject with tcp reset\n\t\treject\n\t}\n}\n"

var (
	//go:embed input_firewall.nft
	inputRules string
	//go:embed input_replay.nft
	replayRules string

	inputRulesToIPv6 = strings.NewReplacer(HostAddress.Addr().String()+" ", hostIPv6.String()+" ", HostAddress.Addr().String()+"\n", hostIPv6.String()+"\n",
		"127.0.0.1", "::1", "ip ttl", "ip6 hoplimit", "fib daddr type local", "fib daddr type local ip6 daddr != fe80::/10")

	ipv4InputRules = map[InputMode]string{InputReplayed: inputRules + replayRules, InputClosed: inputRules + closedInputRules}
	ipv6InputRules = map[InputMode]string{
		InputReplayed: rulesToIPv6(inputRulesToIPv6.Replace(ipv4InputRules[InputReplayed])),
		InputClosed:   rulesToIPv6(inputRulesToIPv6.Replace(ipv4InputRules[InputClosed])),
	}
)

// addInputRules adds the rules of a mode. They use the sets of the host's other rules, and have no elements of their own.
func (p *Plans) addInputRules(mode InputMode) {
	p.IPv4.Host.Rules += ipv4InputRules[mode]
	if p.IPv6.Host.Rules != "" {
		p.IPv6.Host.Rules += ipv6InputRules[mode]
	}
}

// SampleReplayTables returns the host's tables for IPv4 and IPv6 in the mode InputReplayed. They show whether a kernel accepts these rules.
func SampleReplayTables() (ipv4, ipv6 Ruleset) {
	p := samplePlans()
	p.addInputRules(InputReplayed)
	return p.IPv4.Host, p.IPv6.Host
}
