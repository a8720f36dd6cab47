package placeholder

import (
	"cmp"
	"errors"
	"fmt"
	"text/template/parse"
)

// maxArguments limits the placeholders of a template, and the arguments in them. Each can compare two
// large texts. It also limits the depth of nested conditions. A template with more is invalid.
const maxArguments = 5000

var errTooManyPlaceholders = fmt.Errorf("invalid template: more than %d placeholders and arguments", maxArguments)

// A templateCheck looks for parts of a template that could repeat. Without them, each part runs at most once.
type templateCheck struct{ arguments int }

func (c *templateCheck) list(list *parse.ListNode) error {
	if list == nil {
		return nil
	}
	for _, node := range list.Nodes {
		var err error
		switch n := node.(type) {
		case *parse.TextNode, *parse.CommentNode:
		case *parse.ActionNode:
			err = c.pipe(n.Pipe)
		case *parse.IfNode:
			err = c.branch(&n.BranchNode)
		case *parse.WithNode:
			err = c.branch(&n.BranchNode)
		case *parse.RangeNode:
			err = errors.New("invalid template: range is not supported")
		default:
			err = errors.New("invalid template: template is not supported")
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *templateCheck) branch(n *parse.BranchNode) error {
	return cmp.Or(c.pipe(n.Pipe), c.list(n.List), c.list(n.ElseList))
}

// pipe counts the arguments of a placeholder.
func (c *templateCheck) pipe(p *parse.PipeNode) error {
	for _, command := range p.Cmds {
		for _, arg := range command.Args {
			if c.arguments++; c.arguments > maxArguments {
				return errTooManyPlaceholders
			}
			if chain, ok := arg.(*parse.ChainNode); ok {
				arg = chain.Node
			}
			if nested, ok := arg.(*parse.PipeNode); ok {
				if err := c.pipe(nested); err != nil {
					return err
				}
			}
		}
	}
	return nil
}
