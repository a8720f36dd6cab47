package featurelevel

import (
	"slices"
	"strings"
	"text/template/parse"

	"github.com/skep-project/skep/internal/clusterspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// FourthLevelSetting names a setting of t that only agents of the fourth level can run, or returns "". Older managers
// accept some of them, so clients check the level too.
func FourthLevelSetting(t *modelv1.TaskTemplate) string {
	switch {
	case slices.ContainsFunc(expandedTexts(t), hasCondition):
		return "a placeholder with if or with"
	case slices.ContainsFunc(t.GetContainer().GetHosts(), namesHostGateway):
		return clusterspec.HostGateway
	case clusterspec.IsNoEntrypoint(t.GetContainer().GetCommand()):
		return "an empty entrypoint"
	case t.GetContainer().GetUserns() != modelv1.Userns_USERNS_UNSPECIFIED:
		return "a choice of the user namespace"
	case t.GetIdentity() != nil:
		return "an identity"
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

// hasCondition reports whether a text has placeholders with if or with. It parses the text, because a placeholder can also
// quote a template for another program.
func hasCondition(text string) bool {
	if !strings.Contains(text, "{{") {
		return false
	}
	tree := parse.New("value")
	tree.Mode = parse.SkipFuncCheck
	_, err := tree.Parse(text, "", "", map[string]*parse.Tree{})
	return err == nil && slices.ContainsFunc(tree.Root.Nodes, func(n parse.Node) bool { return n.Type() == parse.NodeIf || n.Type() == parse.NodeWith })
}
