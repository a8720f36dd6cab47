// Package man documents the commands of ctl from their definitions: as the text of --help, as
// manual pages, and as the command reference of the manual.
//
// It owns the layouts. Names, usages, arguments, flags, defaults and descriptions come from
// the commands. Groups and examples come from the guides in the app's Metadata.
//
// Invariant: all three contain the same commands and flags, and none that is hidden.
package man

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/template"
	"unicode"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
)

// A Page is one manual page.
type Page struct {
	// Name is for example "ctl-service-create". Section is 1, or 8 for the daemon.
	Name    string
	Section int
	// Text is the page in roff.
	Text string
}

// File returns the page's file name.
func (p Page) File() string { return fmt.Sprintf("%s.%d", p.Name, p.Section) }

// sectionOf returns the manual section of a command.
func sectionOf(name string) int {
	if name == "ctl-daemon" {
		return 8
	}
	return 1
}

// Source is the origin that each page states.
type Source struct {
	// Version is ctl's version. Date has the form 2006-01-02.
	Version, Date string
}

// Pages returns the pages of app and its commands.
func Pages(app *cli.App, from Source) ([]Page, error) {
	root := rootCommand(app)
	root.Description = "ctl sends commands to the daemon of this host (see ctl-daemon(8)), which passes them on to the swarm. " +
		"Flags of a command may come before or after its arguments, and flags of ctl anywhere. A \"--\" ends the flags."
	layout := pageTemplate()
	var pages []Page
	var write func(c *cli.Command, path []string) error
	write = func(c *cli.Command, path []string) error {
		if c.Hidden {
			return nil
		}
		path = append(slices.Clone(path), c.Name)
		p, err := newPage(layout, c, path, guideOf(app, path), from)
		if err != nil {
			return err
		}
		pages = append(pages, p)
		for _, sub := range c.Subcommands {
			if err := write(sub, path); err != nil {
				return err
			}
		}
		return nil
	}
	return pages, write(root, nil)
}

// PathIn returns the path at which man searches for the page below dir.
func (p Page) PathIn(dir string) string {
	return filepath.Join(dir, fmt.Sprintf("man%d", p.Section), p.File())
}

// Write writes the pages into dir, at the paths where man searches: man1/ctl.1.
func Write(dir string, pages []Page) error {
	for _, p := range pages {
		at := p.PathIn(dir)
		if err := os.MkdirAll(filepath.Dir(at), 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(at, []byte(p.Text), 0o644); err != nil { //nolint:gosec // manual pages are public
			return err
		}
	}
	return nil
}

// An entry is a term with its description, in roff: another page, a flag or the command line of an example.
type entry struct{ Name, Says string }

// An entryList is a list of entries. Title is empty if the list is the only one in its section of the page.
type entryList struct {
	Title   string
	Entries []entry
}

type content struct {
	Title, Name, Usage, Synopsis string
	Section                      int
	From                         Source
	Description                  []string
	Commands, Options            []entryList
	Examples                     []entry
	Root                         bool
	SeeAlso                      []string
	ExitCodes                    []exitCode
}

// An exitCode is an exit code of ctl and its meaning.
type exitCode struct {
	Code    int
	Meaning string
}

// exitCodes are all exit codes. A program may depend on them.
var exitCodes = []exitCode{
	{iostreams.ExitOK, "Success."},
	{iostreams.ExitError, "Error: the request was refused or failed, or did not finish within --timeout."},
	{iostreams.ExitUsage, "Usage error: the command line is invalid."},
	{iostreams.ExitUnreachable, "Unreachable: no daemon or manager responded."},
	{iostreams.ExitPartial, "Partial: the operation succeeded, but not for all objects."},
	{iostreams.ExitDeadline, "Deadline: a replacement of keys continues after its --deadline, because nodes or users have not renewed their certificates."},
}

func newPage(layout *template.Template, c *cli.Command, path []string, guide Guide, from Source) (Page, error) {
	name := strings.Join(path, "-")
	p := content{
		Title: strings.ToUpper(name), Name: escape(name), Section: sectionOf(name), From: from, Usage: escape(c.Usage),
		Synopsis: synopsis(c, path), Root: len(path) == 1, Description: description(c), ExitCodes: exitCodes,
	}
	if !p.Root {
		p.SeeAlso = append(p.SeeAlso, reference(strings.Join(path[:len(path)-1], "-")))
	}
	p.Commands = entryLists(guide.commandSections(c), func(sub *cli.Command) entry {
		return entry{reference(name + "-" + sub.Name), escape(sub.Usage)}
	})
	p.Options = entryLists(guide.flagSections(c), flagEntry)
	for _, e := range guide.Examples {
		p.Examples = append(p.Examples, entry{escape(e.Line), escape(e.Purpose)})
	}
	var b strings.Builder
	if err := layout.Execute(&b, p); err != nil {
		return Page{}, fmt.Errorf("manual page %s: %w", name, err)
	}
	return Page{Name: name, Section: p.Section, Text: b.String()}, nil
}

func synopsis(c *cli.Command, path []string) string {
	text := `\fB` + escape(strings.Join(path, " ")) + `\fR`
	if len(c.Flags) > 0 {
		text += ` [\fIOPTION\fR...]`
	}
	if len(c.Subcommands) > 0 && c.ArgsUsage == "" {
		text += ` \fICOMMAND\fR`
	}
	if c.ArgsUsage != "" {
		text += " " + escape(c.ArgsUsage)
	}
	return text
}

// description returns the paragraphs of the description.
func description(c *cli.Command) []string {
	if c.Description == "" {
		return []string{escape(formatter.Title(c.Usage) + ".")}
	}
	var out []string
	for line := range strings.Lines(c.Description) {
		out = append(out, escape(strings.TrimSpace(line)))
	}
	return out
}

// entryLists converts sections to roff.
func entryLists[T any](sections []section[T], toEntry func(T) entry) []entryList {
	lists := make([]entryList, len(sections))
	for i, section := range sections {
		if len(sections) > 1 {
			lists[i].Title = escape(section.title)
		}
		for _, item := range section.items {
			lists[i].Entries = append(lists[i].Entries, toEntry(item))
		}
	}
	return lists
}

func flagEntry(d flagDoc) entry {
	says := escape(d.Before)
	if d.Value != "" && d.Marked {
		says += `\fI` + escape(d.Value) + `\fR` + escape(d.After)
	}
	var names []string
	for _, n := range d.Names {
		name := `\fB` + escape(n) + `\fR`
		if d.Value != "" {
			name += ` \fI` + escape(d.Value) + `\fR`
		}
		names = append(names, name)
	}
	return entry{strings.Join(names, ", "), d.complete(says, escape)}
}

// reference formats a reference to another page.
func reference(name string) string { return fmt.Sprintf(`\fB%s\fR(%d)`, escape(name), sectionOf(name)) }

// escape escapes text so that roff prints it literally.
func escape(s string) string {
	s = strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, s)
	s = strings.NewReplacer(`\`, `\e`, "-", `\-`, "'", `\(aq`, "`", `\(ga`, "^", `\(ha`, "~", `\(ti`).Replace(s)
	if strings.HasPrefix(s, ".") {
		s = `\&` + s
	}
	return s
}

// pageTemplate returns the template of a page. It is a function, so that ctl does not parse the template at each start.
func pageTemplate() *template.Template {
	return template.Must(template.New("page").Parse(`.\" Generated by "ctl man" from the command definitions.
.TH {{.Title}} {{.Section}} {{.From.Date}} "Skep {{.From.Version}}" "Skep Manual"
.SH NAME
{{.Name}} \- {{.Usage}}
.SH SYNOPSIS
{{.Synopsis}}
.SH DESCRIPTION
{{- range $i, $text := .Description}}
{{- if $i}}
.PP{{end}}
{{$text}}
{{- end}}
{{- if .Commands}}
.SH COMMANDS
{{- template "lists" .Commands}}
{{- end}}
{{- if .Options}}
.SH OPTIONS
{{- template "lists" .Options}}
{{- end}}
{{- if .Examples}}
.SH EXAMPLES
{{- range $i, $_ := .Examples}}
{{- if $i}}
.PP
{{- end}}
{{.Says}}
.IP
.EX
{{.Name}}
.EE
{{- end}}
{{- end}}
.SH EXIT STATUS
{{- range .ExitCodes}}
.TP
.B {{.Code}}
{{.Meaning}}
{{- end}}
{{- if .Root}}
.SH ENVIRONMENT
.TP
.B CTL_HOST
The address of the daemon, if neither \fB\-\-host\fR nor \fB\-\-run\-dir\fR is given.
.SH FILES
.TP
.I /run/skep/ctl.sock
The socket of the daemon.
{{- else}}
.SH SEE ALSO
{{- range .SeeAlso}}
{{.}}
{{- end}}
{{- end}}
{{define "lists"}}
{{- range .}}
{{- if .Title}}
.SS {{.Title}}
{{- end}}
{{- range .Entries}}
.TP
{{.Name}}
{{.Says}}
{{- end}}
{{- end}}
{{- end}}`))
}
