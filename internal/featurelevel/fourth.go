package featurelevel

import (
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/clusterspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// FourthLevelSetting names a setting of t that managers accept at every level but only agents of the fourth level can run,
// or returns "". [Needs] does not report these settings, because services of version 0.1 can have them.
func FourthLevelSetting(t *modelv1.TaskTemplate) string {
	switch {
	case slices.ContainsFunc(t.GetContainer().GetHosts(), namesHostGateway):
		return clusterspec.HostGateway
	case clusterspec.IsNoEntrypoint(t.GetContainer().GetCommand()):
		return "an empty entrypoint"
	}
	return ""
}

// namesHostGateway reports whether an entry for /etc/hosts, "ADDRESS NAME" or "NAME:ADDRESS", has host-gateway as its address.
func namesHostGateway(entry string) bool {
	fields := strings.Fields(entry)
	if len(fields) == 1 {
		_, address, _ := strings.Cut(fields[0], ":")
		return strings.Trim(address, "[]") == clusterspec.HostGateway
	}
	return len(fields) > 1 && fields[0] == clusterspec.HostGateway
}
