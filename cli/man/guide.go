package man

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
)

// A Guide contains the parts of a command's documentation that the command's definition has no
// place for: groups for long lists, and examples.
type Guide struct {
	// Command is the path of the command without "ctl", such as "service create". It is empty for ctl itself.
	Command string
	// CommandGroups divides the subcommands by topic, and FlagGroups the flags. Without groups, there is one list.
	CommandGroups, FlagGroups []Group
	Examples                  []Example
}

// A Group is a list of commands or flags under one heading.
type Group struct {
	Title string
	// Names are the names of commands, or the long names of flags without dashes, in the order in which they
	// are shown. Names that the command does not have are skipped, so that similar commands can share groups.
	Names []string
}

// An Example is a command line with the sentence that says what the command line does.
type Example struct{ Purpose, Line string }

// guidesKey is the key of the guides in the metadata of an app.
const guidesKey = "man.guides"

// Metadata returns the value of cli.App.Metadata that adds guides to the documentation of the app.
func Metadata(guides []Guide) map[string]any { return map[string]any{guidesKey: guides} }

// guideOf returns the guide of the command at path, which begins with "ctl". The guide is empty if the command has none.
func guideOf(app *cli.App, path []string) Guide {
	guides, _ := app.Metadata[guidesKey].([]Guide)
	command := strings.Join(path[1:], " ")
	for _, g := range guides {
		if g.Command == command {
			return g
		}
	}
	return Guide{}
}

// A section is a list of commands or flags with its heading.
type section[T any] struct {
	title string
	items []T
}

// commandSections returns the visible subcommands of c by topic.
func (g Guide) commandSections(c *cli.Command) []section[*cli.Command] {
	visible := slices.DeleteFunc(slices.Clone(c.Subcommands), func(sub *cli.Command) bool { return sub.Hidden })
	return divide(visible, g.CommandGroups, "Commands", func(sub *cli.Command, name string) bool { return sub.Name == name })
}

// flagSections returns the visible flags of c by topic.
func (g Guide) flagSections(c *cli.Command) []section[flagDoc] {
	var visible []flagDoc
	for _, f := range c.Flags {
		if d, ok := describe(f); ok {
			visible = append(visible, d)
		}
	}
	return divide(visible, g.FlagGroups, "Options", func(d flagDoc, name string) bool { return slices.Contains(d.Names, "--"+name) })
}

// divide sorts items into groups, and omits empty groups. Without groups, the only section has the heading title.
// Items that no group names come last, so that a forgotten item is still documented.
func divide[T any](items []T, groups []Group, title string, hasName func(T, string) bool) []section[T] {
	var sections []section[T]
	rest := slices.Clone(items)
	for _, group := range groups {
		var members []T
		for _, name := range group.Names {
			if i := slices.IndexFunc(rest, func(item T) bool { return hasName(item, name) }); i >= 0 {
				members = append(members, rest[i])
				rest = slices.Delete(rest, i, i+1)
			}
		}
		if len(members) > 0 {
			sections = append(sections, section[T]{group.Title, members})
		}
	}
	if len(rest) == 0 {
		return sections
	}
	if len(sections) > 0 {
		title = "Other " + strings.ToLower(title)
	}
	return append(sections, section[T]{title, rest})
}
