package stackspec

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/portspec"
)

// A limit under a wrong key would leave its port open to all clients, so such a fault cannot be ignored.

const limitExample = "in the item of the port, such as ports: [{published: 5432, target: 5432, x-skep: {from: [192.168.7.0/24]}}]"

func (t *translator) misplacedLimit(at Path) {
	t.fault(at, "want from below the key x-skep %s", limitExample)
}

// checkForeignLimit checks a key of a service that does not begin with x-skep, but has addresses under "from". Such a key can
// belong to another program, so only a near miss is a fault.
func (t *translator) checkForeignLimit(at Path, key string, value any) {
	if at[0] != "services" || !slices.ContainsFunc(clientsIn(key, value), isAddressOrRange) {
		return
	}
	if strings.EqualFold(key, "x-from") || isTypoOfOwnKey(key) {
		t.misplacedLimit(at.With(key))
		return
	}
	t.warn(at.With(key), "no effect: to limit a port, put from below the key x-skep %s", limitExample)
}

// clientsIn returns the values of each key "from" in a setting. That includes keys such as x-from and x-skep.from.
func clientsIn(key string, value any) (texts []string) {
	isFrom := strings.EqualFold(key[strings.LastIndexAny(key, "-._")+1:], "from")
	switch value := value.(type) {
	case map[string]any:
		for inner, item := range value {
			texts = append(texts, clientsIn(inner, item)...)
		}
	case []any:
		for _, item := range value {
			texts = append(texts, clientsIn(key, item)...)
		}
	default:
		if isFrom {
			return portspec.SplitFrom(fmt.Sprint(value))
		}
	}
	return texts
}

func isAddressOrRange(text string) bool {
	address, _, _ := strings.Cut(text, "/")
	_, err := netip.ParseAddr(address)
	return err == nil
}

// isTypoOfOwnKey reports whether a key differs from x-skep by the order of its letters, or by one missing, extra or wrong letter.
func isTypoOfOwnKey(key string) bool {
	extra, missing := strings.ToLower(key), 0
	for _, letter := range ownKey {
		before, after, found := strings.Cut(extra, string(letter))
		if extra = before + after; !found {
			missing++
		}
	}
	return missing <= 1 && len(extra) <= 1
}
