package nodes

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"path"
	"strings"

	"github.com/skep-project/skep/internal/rpc"
)

// Limits for the name of a program or file in the audit trail, in bytes. A longer name has its beginning and end there.
const (
	maxUsedName  = 160
	nameBegin    = 40
	nameEnd      = 80
	digestDigits = 4 // bytes
)

// usedName returns the name of a file for the audit trail. Another spelling of a path, such as "/./etc//shadow", does not
// hide it. The node cleans the path in the same way.
func usedName(name string) string { return shortened(path.Clean(name)) }

// usedProgram returns the name of a program for the audit trail. It drops only what cannot change the program: the kernel
// follows a link before it applies "..", and looks for "./sh" elsewhere than for "sh".
func usedProgram(name string) string {
	parts := strings.Split(name, "/")
	kept := parts[:1]
	for _, part := range parts[1:] {
		if part != "" && part != "." {
			kept = append(kept, part)
		}
	}
	return shortened(cmp.Or(strings.Join(kept, "/"), name))
}

// shortened returns a name within the limit. Different long names stay different.
func shortened(name string) string {
	if len(name) <= maxUsedName {
		return rpc.OneLine(name, maxUsedName)
	}
	sum := sha256.Sum256([]byte(name))
	return rpc.OneLine(fmt.Sprintf("%s…%s (SHA-256 %x…)", name[:nameBegin], name[len(name)-nameEnd:], sum[:digestDigits]), maxUsedName)
}
