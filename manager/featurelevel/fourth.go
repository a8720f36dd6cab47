package featurelevel

import (
	"slices"
	"strings"
	"text/template/parse"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// FourthLevelSetting names a setting of t that only agents of the fourth level can run, or returns "". Older managers
// accept some of them, so clients check the level too.
func FourthLevelSetting(t *modelv1.TaskTemplate) string {
	switch {
	case slices.ContainsFunc(expandedTexts(t), hasCondition):
		return "a placeholder with if or with"
	}
	return ""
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
