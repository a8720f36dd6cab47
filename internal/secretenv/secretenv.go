// Package secretenv recognizes secret variables: variables of a service whose value has the placeholder {{secret "TARGET"}}.
//
// Pass it the variables as the service has them. After an expansion, a quoted placeholder looks like a real one.
// Package placeholder computes the values.
package secretenv

import (
	"errors"
	"slices"
	"strings"
	"text/template/parse"
)

// Function is the name of the placeholder.
const Function = "secret"

// Is reports whether "NAME=text" is a secret variable, valid or not.
func Is(variable string) bool {
	targets, err := Targets(variable)
	return len(targets) > 0 || err != nil
}

// Any reports whether env has a secret variable.
func Any(env []string) bool { return slices.ContainsFunc(env, Is) }

// Targets returns the secrets that a variable names in any branch; none if it is no valid template. A computed target is an
// error: the managers could not check it, and it could be the data of another secret.
func Targets(variable string) ([]string, error) {
	if !strings.Contains(variable, "{{") || !strings.Contains(variable, Function) {
		return nil, nil
	}
	tree := parse.New("value")
	tree.Mode = parse.SkipFuncCheck
	var s search
	if _, err := tree.Parse(variable, "", "", map[string]*parse.Tree{}); err == nil {
		s.visit(tree.Root)
	}
	if s.calls != len(s.targets) {
		return nil, errors.New(`want one name in quotes after secret: {{secret "NAME"}}`)
	}
	return s.targets, nil
}

// A search counts the calls of Function, and collects the targets of those with one constant argument.
type search struct {
	calls   int
	targets []string
}

func (s *search) visit(nodes ...parse.Node) {
	for _, node := range nodes {
		switch n := node.(type) {
		case *parse.ListNode:
			if n != nil {
				s.visit(n.Nodes...)
			}
		case *parse.ActionNode:
			s.visit(n.Pipe)
		case *parse.IfNode:
			s.visit(n.Pipe, n.List, n.ElseList)
		case *parse.WithNode:
			s.visit(n.Pipe, n.List, n.ElseList)
		case *parse.ChainNode:
			s.visit(n.Node)
		case *parse.PipeNode:
			for _, command := range n.Cmds {
				s.command(command.Args)
			}
		}
	}
}

func (s *search) command(args []parse.Node) {
	for i, arg := range args {
		if name, ok := arg.(*parse.IdentifierNode); !ok || name.Ident != Function {
			s.visit(arg)
			continue
		}
		s.calls++
		if target, ok := args[len(args)-1].(*parse.StringNode); ok && i == 0 && len(args) == 2 {
			s.targets = append(s.targets, target.Text)
		}
	}
}
