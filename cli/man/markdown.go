package man

import (
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
)

// Markdown returns the command reference of the manual: every command and flag that help
// shows, and the exit codes, as one page.
func Markdown(app *cli.App) string {
	var b strings.Builder
	b.WriteString("# Command reference\n\nThis page is generated from the commands by `make command-reference`. `ctl COMMAND --help` shows the same text.\n" +
		"Flags may stand before and after arguments, and `--` ends them.\n\n## Exit codes\n\n| Code | Meaning |\n|---|---|\n")
	for _, c := range exitCodes {
		fmt.Fprintf(&b, "| %d | %s |\n", c.Code, c.Meaning)
	}
	root := rootCommand(app)
	root.Description = "" // the table above has the exit codes
	markdown(&b, app, root, nil)
	return b.String()
}

// markdown writes the section of a command, then those of its subcommands.
func markdown(b *strings.Builder, app *cli.App, c *cli.Command, path []string) {
	if c.Hidden {
		return
	}
	path = append(slices.Clone(path), c.Name)
	fmt.Fprintf(b, "\n## %s\n\n```\n%s\n```\n\n%s\n", strings.Join(path, " "), usageLine(c, path), escapeMarkdown(sentence(c.Usage)))
	for text := range strings.Lines(c.Description) {
		if text = strings.TrimSpace(text); text != "" {
			fmt.Fprintf(b, "\n%s\n", escapeMarkdown(text))
		}
	}
	guide := guideOf(app, path)
	markdownExamples(b, guide.Examples)
	if len(guide.CommandGroups) > 0 { // a short list of commands needs no index
		markdownCommands(b, guide.commandSections(c), path)
	}
	markdownFlags(b, guide.flagSections(c), len(guide.CommandGroups)+len(guide.FlagGroups)+len(guide.Examples) > 0)
	for _, sub := range c.Subcommands {
		markdown(b, app, sub, path)
	}
}

func markdownExamples(b *strings.Builder, examples []Example) {
	if len(examples) == 0 {
		return
	}
	b.WriteString("\n**Examples**\n")
	for _, e := range examples {
		fmt.Fprintf(b, "\n%s\n\n```sh\n%s\n```\n", escapeMarkdown(e.Purpose), e.Line)
	}
}

// markdownCommands writes tables with links to the subcommands of the command at path.
func markdownCommands(b *strings.Builder, sections []section[*cli.Command], path []string) {
	for _, section := range sections {
		fmt.Fprintf(b, "\n**%s**\n\n| Command | Description |\n|---|---|\n", escapeMarkdown(section.title))
		for _, sub := range section.items {
			fmt.Fprintf(b, "| [`%s`](#%s-%s) | %s |\n", sub.Name, strings.Join(path, "-"), sub.Name, escapeMarkdown(sentence(sub.Usage)))
		}
	}
}

// markdownFlags writes a table for each section, without --help. If titled is true, each table has a heading.
func markdownFlags(b *strings.Builder, sections []section[flagDoc], titled bool) {
	for _, section := range sections {
		var rows []string
		for _, d := range section.items {
			if !slices.Contains(d.Names, "--help") {
				rows = append(rows, flagRow(d))
			}
		}
		if len(rows) == 0 {
			continue
		}
		if titled {
			fmt.Fprintf(b, "\n**%s**\n", escapeMarkdown(section.title))
		}
		b.WriteString("\n| Option | Description |\n|---|---|\n" + strings.Join(rows, ""))
	}
}

func flagRow(d flagDoc) string {
	spelling := strings.ReplaceAll(strings.TrimSpace(d.spelling()), "|", `\|`)
	return fmt.Sprintf("| `%s` | %s |\n", spelling, d.complete(escapeMarkdown(d.text()), escapeMarkdown))
}

// escapeMarkdown escapes text so that it appears literally, also in a table.
func escapeMarkdown(s string) string {
	return strings.NewReplacer("\\", "\\\\", "|", `\|`, "<", "&lt;", "*", `\*`, "_", `\_`, "[", `\[`, "`", "\\`", "\n", " ").Replace(s)
}
