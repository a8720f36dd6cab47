package placeholder

import (
	"math"
	"strconv"
	"strings"

	"github.com/skep-project/skep/internal/id"
)

// AnySlot is a slot that no service has. In the name of a volume, it marks the place of the slot.
const AnySlot uint64 = math.MaxUint64

// MatchesVolume reports whether pattern, a name in AnySlot, is name in some slot. The slot of a global service is the id of its node.
func MatchesVolume(pattern, name string, node id.ID) bool {
	mark := strconv.FormatUint(AnySlot, 10)
	before, _, varies := strings.Cut(pattern, mark)
	rest, found := strings.CutPrefix(name, before)
	if !varies || !found {
		return pattern == name
	}
	for n := 1; n <= len(rest) && '0' <= rest[n-1] && rest[n-1] <= '9'; n++ {
		if strings.ReplaceAll(pattern, mark, rest[:n]) == name {
			return true
		}
	}
	return strings.ReplaceAll(pattern, mark, node.String()) == name
}
