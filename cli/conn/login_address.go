package conn

import (
	"errors"
	"fmt"
	"strings"

	"github.com/skep-project/skep/ca"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// maxLoginManagers limits the managers in a login address. One with more is refused.
const maxLoginManagers = 100

// FormatLoginAddress returns the address that users give to "ctl login": ROOT@HOST:PORT,HOST:PORT.
func FormatLoginAddress(a *controlv1.LoginAddress) string {
	return ca.FormatLoginAddress(a.GetPin(), a.GetManagers())
}

// ParseLoginAddress parses a result of FormatLoginAddress, in which ports are optional.
func ParseLoginAddress(text string) (pin ca.Digest, managers []string, err error) {
	digits, list, _ := strings.Cut(strings.TrimSpace(text), "@")
	pin, ok := ca.ParseDigest(digits)
	if !ok {
		return pin, nil, errors.New("want the 50 letters and digits of a root before the @")
	}
	for host := range strings.SplitSeq(list, ",") {
		address, err := parseAddress(host)
		if err != nil || len(managers) == maxLoginManagers {
			return pin, nil, fmt.Errorf("want 1 to %d managers after the @, as HOST[:PORT] and separated by commas", maxLoginManagers)
		}
		managers = append(managers, address)
	}
	return pin, managers, nil
}
