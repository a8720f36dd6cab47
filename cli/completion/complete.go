package completion

import (
	"context"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/argv"
)

// A Completer completes the command lines of ctl.
type Completer struct {
	// App returns the command tree.
	App func() *cli.App
	// EndsFlags reports which commands take no flags after their first argument.
	EndsFlags argv.EndsFlags
	// Run runs a ctl command and returns its output. It returns "" if there is none
	// within a short time.
	Run func(ctx context.Context, args ...string) string
}

// A Kind tells the shell how to treat an answer.
type Kind string

// The kinds of answers.
const (
	Words Kind = "words" // the listed words
	Files Kind = "files" // file names, which the shell completes itself
	Dirs  Kind = "dirs"  // directory names
)

// A Word is one possible completion. The shell adds no space after a word that ends in
// "=" or ":".
type Word struct {
	Text string
	// Description is a short description; may be empty.
	Description string
}

// An Result is the set of possible completions at the cursor.
type Result struct {
	Kind  Kind
	Words []Word
}

// String formats the offer for the shell scripts: the kind, then one line for each word,
// with a tab before its description.
func (r Result) String() string {
	var b strings.Builder
	b.WriteString(string(r.Kind) + "\n")
	for _, w := range r.Words {
		b.WriteString(line(w.Text))
		if w.Description != "" {
			b.WriteString("\t" + line(w.Description))
		}
		b.WriteString("\n")
	}
	return b.String()
}

// line replaces line breaks and tabs in s with spaces.
func line(s string) string { return strings.Join(strings.Fields(s), " ") }

// Complete returns the possible completions of the last of words, which exclude the
// program's name. ok is false if there are none.
func (c Completer) Complete(ctx context.Context, words []string) (r Result, ok bool) {
	if len(words) == 0 {
		words = []string{""}
	}
	typed := words[len(words)-1]
	place, ok := argv.At(c.App(), c.EndsFlags, words[:len(words)-1])
	if !ok {
		return Result{}, false
	}
	cur := cursor{Completer: c, ctx: ctx, place: place, typed: typed}
	r = cur.completions()
	r.Words = slices.DeleteFunc(r.Words, func(w Word) bool { return !strings.HasPrefix(w.Text, typed) || w.Text == "" })
	return r, r.Kind != Words || len(r.Words) > 0
}

// A cursor is a cursor position on a command line.
type cursor struct {
	Completer
	ctx   context.Context
	place argv.Position
	typed string
}

func (cur cursor) completions() Result {
	name, value, given := strings.Cut(cur.typed, "=")
	switch {
	case cur.place.Value != nil:
		return cur.value(cur.place.Value, "", cur.typed)
	case strings.HasPrefix(cur.typed, "--") && given && len(cur.place.Flags) > 0:
		for _, f := range cur.place.Flags {
			if slices.Contains(f.Names(), name[2:]) {
				return cur.value(f, name+"=", value)
			}
		}
		return Result{Kind: Words}
	case strings.HasPrefix(cur.typed, "-"):
		return Result{Kind: Words, Words: flagWords(cur.place.Flags)}
	case cur.place.Leaf == nil:
		return Result{Kind: Words, Words: commandWords(cur.place.Commands)}
	}
	return cur.argument()
}

// flagWords returns the long names of flags.
func flagWords(flags []cli.Flag) []Word {
	var out []Word
	for _, f := range flags {
		if d, ok := f.(cli.DocGenerationFlag); ok {
			out = append(out, Word{Text: "--" + f.Names()[0], Description: plain(d.GetUsage())})
		}
	}
	return out
}

func commandWords(commands []*cli.Command) []Word {
	var out []Word
	for _, c := range commands {
		if !c.Hidden {
			out = append(out, Word{Text: c.Name, Description: c.Usage})
		}
	}
	return out
}

// plain returns a usage text without the quotes around its placeholder.
func plain(usage string) string { return strings.ReplaceAll(usage, "`", "") }
