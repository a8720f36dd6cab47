package composefile

import (
	"fmt"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/template"
	"go.yaml.in/yaml/v4"
)

// resetTag marks a setting that compose-go removes.
const resetTag = "!reset"

// An expansion makes a copy of YAML without aliases, merge keys and variables, as far as the budget allows.
type expansion struct {
	*budget
	file string
	// lookup returns the variables. If it is nil, they are not replaced.
	lookup template.Mapping
	// written receives the original text of each copy that had a dollar sign.
	written map[*yaml.Node]string
	// parents are the lists and mappings above the present node.
	parents []*yaml.Node
}

// expand returns the copy of a node. In a mapping, the merged keys follow its own ones, so child finds the right one.
func (e *expansion) expand(n *yaml.Node) (*yaml.Node, error) {
	at := Place{File: e.file, Line: n.Line}
	if n.Kind == yaml.AliasNode {
		if n = n.Alias; slices.Contains(e.parents, n) {
			return nil, fmt.Errorf("%s: the anchor %s contains itself", at, n.Anchor)
		}
	}
	out := &yaml.Node{Kind: n.Kind, Line: at.Line}
	e.values++
	if n.Kind == yaml.ScalarNode {
		out.Tag, out.Value = n.ShortTag(), e.text(n)
		if e.lookup != nil && strings.Contains(n.Value, "$") {
			e.written[out] = n.Value
		}
	}
	switch {
	case len(e.parents) > maxDepth:
		return nil, fmt.Errorf("%s: lists and mappings are nested more than %d times", at, maxDepth)
	case n.Kind == yaml.MappingNode && len(n.Content) > 2*maxKeys:
		return nil, fmt.Errorf("%s: a mapping has more than %d keys", at, maxKeys)
	}
	err := e.checkAt(at)
	if err != nil {
		return nil, err
	}
	e.parents = append(e.parents, n)
	out.Content, err = e.content(n)
	e.parents = e.parents[:len(e.parents)-1]
	return out, err
}

// content returns the copies of the items of a list, or of the keys and values of a mapping.
func (e *expansion) content(n *yaml.Node) (own []*yaml.Node, err error) {
	var merged []*yaml.Node
	for i, item := range n.Content {
		expanded, err := e.expand(item)
		if err != nil {
			return nil, err
		}
		isValue := n.Kind == yaml.MappingNode && i%2 == 1
		switch {
		case isValue && item.ShortTag() == resetTag:
			own = own[:len(own)-1]
		case isValue && n.Content[i-1].ShortTag() == "!!merge":
			own = own[:len(own)-1]
			for _, mapping := range items(expanded) {
				if mapping.Kind == yaml.MappingNode {
					merged = append(merged, mapping.Content...)
				}
			}
		case n.Kind == yaml.MappingNode || item.ShortTag() != resetTag:
			own = append(own, expanded)
		}
	}
	return append(own, merged...), nil
}

// text returns a scalar with the values of its variables. Nothing is an empty text.
func (e *expansion) text(n *yaml.Node) string {
	text := n.Value
	if tag := n.ShortTag(); tag == "!!null" || tag == "!!binary" && n.Decode(&text) != nil {
		text = ""
	}
	if e.addText(text); e.lookup != nil && e.check() == nil {
		text, _ = template.Substitute(text, e.counting(e.lookup)) // checkVariables or compose-go returns the error
	}
	return text
}

// items returns the items of a list. Another value counts as a list of itself.
func items(n *yaml.Node) []*yaml.Node {
	switch {
	case n == nil:
		return nil
	case n.Kind == yaml.SequenceNode:
		return n.Content
	}
	return []*yaml.Node{n}
}

// setting returns the value of a key in an expanded mapping, or nil.
func setting(n *yaml.Node, key string) *yaml.Node {
	if n == nil || n.Kind != yaml.MappingNode {
		return nil
	}
	value, _ := mappingChild(n, key, 0)
	return value
}

// textOf returns the text of a scalar, and "" for nil and for other nodes.
func textOf(n *yaml.Node) string {
	if n == nil {
		return ""
	}
	return n.Value
}
