package nodes

import (
	"crypto/sha256"
	"fmt"
	"path"

	"github.com/skep-project/skep/internal/rpc"
)

// Limits for the name of a program or file in the audit trail, in bytes. A longer name has its beginning and end there.
const (
	maxUsedName  = 160
	nameBegin    = 40
	nameEnd      = 80
	digestDigits = 4 // bytes
)

// usedName returns the name of a program or file for the audit trail. Another spelling of a path, such as "/./etc//shadow",
// does not hide it, and different long names stay different.
func usedName(name string) string {
	name = path.Clean(name)
	if len(name) <= maxUsedName {
		return rpc.OneLine(name, maxUsedName)
	}
	sum := sha256.Sum256([]byte(name))
	return rpc.OneLine(fmt.Sprintf("%s…%s (SHA-256 %x…)", name[:nameBegin], name[len(name)-nameEnd:], sum[:digestDigits]), maxUsedName)
}
