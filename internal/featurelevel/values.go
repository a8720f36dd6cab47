package featurelevel

import (
	"maps"
	"slices"
	"strings"
	"text/template/parse"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/lazy"
	"github.com/skep-project/skep/internal/secretenv"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// valueNeeds returns the needs of the texts and numbers in t that are newer than their fields. A .proto file cannot declare
// their levels.
func valueNeeds(t *modelv1.TaskTemplate) (needs []Need) {
	add := func(used bool, level uint32, title string) {
		if used {
			needs = append(needs, Need{Level: level, Title: title})
		}
	}
	c, texts := t.GetContainer(), expandedTexts(t)
	add(c.GetImage() == clusterspec.BackupImage, Fifth, "a backup of a volume")
	add(secretenv.Any(c.GetEnv()), Fifth, "a secret in a variable")
	add(slices.ContainsFunc(texts, hasCondition), Fourth, "a placeholder with if or with")
	add(t.GetDefaults() > 2, Sixth, thirdDefaults)
	add(t.GetDefaults() > 1, Third, "version 2 of the container defaults")
	add(slices.ContainsFunc(c.GetCapAdd(), isAll), Second, "adding all capabilities")
	add(slices.ContainsFunc(texts, platform().MatchString), Second, "a placeholder for the platform")
	return needs
}

const thirdDefaults = "version 3 of the container defaults"

// settingNeeds is valueNeeds for the settings of a swarm.
func settingNeeds(s *modelv1.ClusterSpec) []Need {
	if s.GetContainerDefaults() > 2 {
		return []Need{{Level: Sixth, Title: thirdDefaults}}
	}
	return nil
}

// LatestDefaults returns the newest version of the container defaults that a swarm at a level can choose. A swarm can choose
// only from the third level on.
func LatestDefaults(level uint32) uint32 {
	if level < Sixth {
		return 2
	}
	return clusterspec.LatestDefaults
}

// statesTheDefault reports whether a value of a field only asks for what every version does without the field. For a list, v
// is one element.
func statesTheDefault(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
	switch f.FullName() {
	case "skep.model.v1.ServiceSpec.endpoint_mode":
		return v.Enum() == modelv1.EndpointMode_ENDPOINT_MODE_VIP.Number()
	case "skep.control.v1.CreateServiceRequest.networks", "skep.control.v1.UpdateServiceRequest.networks_add":
		return strings.EqualFold(v.Message().Get(f.Message().Fields().ByName("ref")).String(), clusterspec.HostNetwork)
	case "skep.control.v1.UpdateNodeRequest.witness":
		return !v.Bool()
	}
	return false
}

// isAll reports whether a capability stands for all. Agents of the first level cannot add them.
func isAll(capability string) bool { return strings.EqualFold(capability, "ALL") }

// IsVolume reports whether m is the mount of a volume.
func IsVolume(m *modelv1.Mount) bool { return m.GetType() == modelv1.MountType_MOUNT_TYPE_VOLUME }

// platform matches a placeholder for the platform of the node. Agents of the first level
// reject it.
var platform = lazy.Regexp(`\{\{[^}]*\.Node\.Platform\b`)

// expandedTexts returns the texts in which agents replace placeholders.
func expandedTexts(t *modelv1.TaskTemplate) []string {
	c := t.GetContainer()
	texts := append([]string{c.GetHostname(), t.GetLogDriver().GetTag()}, c.GetEnv()...)
	for _, m := range c.GetMounts() {
		texts = append(texts, m.GetSource(), m.GetTarget())
		texts = slices.AppendSeq(slices.AppendSeq(texts, maps.Values(m.GetVolumeOptions())), maps.Values(m.GetVolumeLabels()))
	}
	return texts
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
