package man

import (
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
)

// ShowHelp prints the help of the command that runs.
func ShowHelp(s *iostreams.Streams, c *cli.Context) error {
	path := strings.Fields(c.Command.HelpName) // empty for ctl itself
	return PrintHelp(s, c.App, path[min(1, len(path)):])
}

// PrintHelp prints the help of the command at path, which does not contain "ctl".
func PrintHelp(s *iostreams.Streams, app *cli.App, path []string) error {
	c, names := rootCommand(app), []string{app.Name}
	for _, name := range path {
		if c = c.Command(name); c == nil {
			return fmt.Errorf("no command %s", strings.Join(path, " "))
		}
		names = append(names, c.Name)
	}
	_, err := fmt.Fprint(s.Out, help(c, names, guideOf(app, names), s.Width()))
	return err
}

// rootCommand returns ctl as a command.
func rootCommand(app *cli.App) *cli.Command {
	return &cli.Command{Name: app.Name, Usage: app.Usage, Description: app.Description, ArgsUsage: "COMMAND", Flags: app.Flags, Subcommands: app.Commands}
}

// An explained is a term of a help text with its explanation.
type explained struct{ term, text string }

// help returns the help of a command in the layout of Docker's, for a terminal of width columns. If width is 0, the
// output is no terminal. Each flag then has one line, so that grep finds a flag with its description.
func help(c *cli.Command, path []string, guide Guide, width int) string {
	var b strings.Builder
	fmt.Fprintf(&b, "Usage:  %s\n\n%s\n", usageLine(c, path), wrap(sentence(c.Usage), 0, width))
	for text := range strings.Lines(c.Description) {
		if text = strings.TrimSpace(text); text != "" {
			fmt.Fprintf(&b, "\n%s\n", wrap(text, 0, width))
		}
	}
	if len(c.Aliases) > 0 {
		parent := strings.Join(path[:len(path)-1], " ")
		fmt.Fprintf(&b, "\nAliases:\n  %s %s\n", parent, strings.Join(c.Names(), ", "+parent+" "))
	}
	writeExamples(&b, guide.Examples, width)
	commands := guide.commandSections(c)
	for _, section := range commands {
		var list []explained
		for _, sub := range section.items {
			list = append(list, explained{sub.Name, sentence(sub.Usage)})
		}
		writeSection(&b, section.title, list, width)
	}
	for _, section := range guide.flagSections(c) {
		var list []explained
		for _, d := range section.items {
			list = append(list, explained{d.spelling(), d.complete(d.text(), plain)})
		}
		writeSection(&b, section.title, list, width)
	}
	if len(commands) > 0 {
		fmt.Fprintf(&b, "\n\"%s COMMAND --help\" shows the options of a command.\n", strings.Join(path, " "))
	}
	return b.String()
}

// writeExamples writes each example below a shell comment with its purpose. It never wraps a command line, so that
// users can copy the line.
func writeExamples(b *strings.Builder, examples []Example, width int) {
	if len(examples) == 0 {
		return
	}
	const comment = "  # "
	b.WriteString("\nExamples:")
	for _, e := range examples {
		purpose := strings.ReplaceAll(wrap(e.Purpose, len(comment), width), "\n"+strings.Repeat(" ", len(comment)), "\n"+comment)
		fmt.Fprintf(b, "\n%s%s\n  %s\n", comment, purpose, e.Line)
	}
}

// maxTerm limits the width of the column with the terms on a terminal. The explanation of a longer term begins on
// the next line.
const maxTerm = 34

func writeSection(b *strings.Builder, title string, list []explained, width int) {
	column := 0
	for _, e := range list {
		if n := formatter.Width(e.term); n <= maxTerm || width == 0 {
			column = max(column, n)
		}
	}
	fmt.Fprintf(b, "\n%s:\n", title)
	indent := column + len("  ") + len("   ")
	for _, e := range list {
		gap := strings.Repeat(" ", max(3, indent-2-formatter.Width(e.term)))
		if width > 0 && formatter.Width(e.term) > column {
			gap = "\n" + strings.Repeat(" ", indent)
		}
		fmt.Fprintf(b, "  %s%s%s\n", e.term, gap, wrap(e.text, indent, width))
	}
}

// minText is the least width of a wrapped text, also on a terminal that is too narrow for it.
const minText = 20

// wrap breaks text into lines that end before column width, and indents all but the first. If width is 0, it
// returns text unchanged.
func wrap(text string, indent, width int) string {
	if width == 0 {
		return text
	}
	room := max(minText, width-indent)
	var lines []string
	line := ""
	for word := range strings.FieldsSeq(text) {
		if line != "" && formatter.Width(line)+1+formatter.Width(word) > room {
			lines, line = append(lines, line), ""
		}
		line = strings.TrimPrefix(line+" "+word, " ")
	}
	return strings.Join(append(lines, line), "\n"+strings.Repeat(" ", indent))
}

// usageLine returns the form of a command line: "ctl node ls [OPTION...]".
func usageLine(c *cli.Command, path []string) string {
	line := strings.Join(path, " ")
	if slices.ContainsFunc(c.Flags, func(f cli.Flag) bool { _, shown := describe(f); return shown }) {
		line += " [OPTION...]"
	}
	if len(c.Subcommands) > 0 && c.ArgsUsage == "" {
		line += " COMMAND"
	}
	if c.ArgsUsage != "" {
		line += " " + c.ArgsUsage
	}
	return line
}

// sentence returns a usage text as a sentence.
func sentence(usage string) string { return strings.TrimSuffix(formatter.Title(usage), ".") + "." }

// plain returns text without changes.
func plain(text string) string { return text }
