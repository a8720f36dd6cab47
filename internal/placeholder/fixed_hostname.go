package placeholder

import (
	"strings"
	"text/template/parse"
)

// fixedValues has the placeholders whose values the managers choose, and that never change while a task exists.
var fixedValues = map[string]func(*placeholders) string{
	".Service.ID":   func(p *placeholders) string { return p.Service.ID },
	".Service.Name": func(p *placeholders) string { return p.Service.Name },
	".Task.ID":      func(p *placeholders) string { return p.Task.ID },
	".Task.Slot":    func(p *placeholders) string { return p.Task.Slot },
	".Node.ID":      func(p *placeholders) string { return p.Node.ID },
}

// FixedHostname returns a function that gives the same name as [Hostname] for the tasks whose template has the host name text.
// It returns nil unless text consists of plain text and the placeholders .Service.ID, .Service.Name, .Task.ID, .Task.Slot and
// .Node.ID, without functions and conditions. So neither the report of a node nor a label can change the name.
func FixedHostname(text string) func(Task) string {
	trees := map[string]*parse.Tree{}
	tree, err := parse.New("value").Parse(text, "", "", trees)
	if err != nil || trees["value"] != tree { // with define, the text can replace its own template
		return nil
	}
	var parts []func(*placeholders) string
	for _, node := range tree.Root.Nodes {
		var part func(*placeholders) string
		switch n := node.(type) {
		case *parse.TextNode:
			part = func(*placeholders) string { return string(n.Text) }
		case *parse.ActionNode:
			part = fixedValues[n.Pipe.String()]
		}
		if part == nil {
			return nil
		}
		parts = append(parts, part)
	}
	return func(task Task) string {
		var name strings.Builder
		values := task.placeholderValues()
		for _, part := range parts {
			if name.WriteString(part(&values)); name.Len() > MaxHostname {
				return ""
			}
		}
		return name.String()
	}
}
