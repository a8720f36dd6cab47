package hostfault

import (
	"fmt"
	"strings"
)

const (
	inputRulesOf = "the input rules of "
	admitNobody  = " admit nobody to "
)

// A ClosedPort is a published port to which the firewall of a host admits no other machine.
type ClosedPort struct {
	// Firewall is "ufw", "firewalld", "nftables" or "iptables".
	Firewall string
	Port     string // for example "8080/tcp"; Sentence also accepts a list
}

// Sentence returns the fault.
func (p ClosedPort) Sentence() string { return inputRulesOf + p.Firewall + admitNobody + p.Port }

// ParseClosedPort reads a result of [ClosedPort.Sentence], which a semicolon and advice can follow. It returns false for other faults.
func ParseClosedPort(fault string) (ClosedPort, bool) {
	sentence, _, _ := strings.Cut(fault, ";")
	rest, begins := strings.CutPrefix(sentence, inputRulesOf)
	firewall, port, found := strings.Cut(rest, admitNobody)
	return ClosedPort{firewall, port}, begins && found
}

// UsualCommand returns the command that opens the port on a host with the default settings of its firewall, or "" for an unknown firewall.
func (p ClosedPort) UsualCommand() string {
	number, protocol, _ := strings.Cut(p.Port, "/")
	switch p.Firewall {
	case "ufw":
		return "ufw allow " + p.Port
	case "firewalld":
		return fmt.Sprintf("firewall-cmd --add-port=%[1]s && firewall-cmd --permanent --add-port=%[1]s", p.Port)
	case "nftables":
		return fmt.Sprintf("nft insert rule inet filter input %s dport %s accept", protocol, number)
	case "iptables":
		return fmt.Sprintf("iptables -I INPUT -p %s --dport %s -j ACCEPT", protocol, number)
	}
	return ""
}
