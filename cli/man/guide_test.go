package man_test

import (
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/man"
)

// guidedApp returns an app with groups and examples. The groups omit one command and one flag, and name hidden ones.
func guidedApp() *cli.App {
	return &cli.App{
		Name: "ctl", Usage: "operate",
		Commands: []*cli.Command{
			{Name: "rest", Usage: "do nothing"},
			{Name: "internal", Hidden: true},
			{Name: "make", Usage: "make a thing", Flags: []cli.Flag{
				&cli.BoolFlag{Name: "quiet", Usage: "print nothing"},
				&cli.BoolFlag{Name: "red", Usage: "make it red"},
				&cli.BoolFlag{Name: "big", Aliases: []string{"b"}, Usage: "make it big"},
				&cli.BoolFlag{Name: "odd", Hidden: true},
			}},
		},
		Metadata: man.Metadata([]man.Guide{
			{CommandGroups: []man.Group{{Title: "Common commands", Names: []string{"make", "internal"}}}},
			{
				Command:    "make",
				FlagGroups: []man.Group{{Title: "Common options", Names: []string{"big", "red"}}, {Title: "Empty", Names: []string{"odd", "absent"}}},
				Examples: []man.Example{
					{Purpose: "Make a thing that is big and red, and print nothing.", Line: "ctl make --big --red --quiet --big --red --quiet"},
					{Purpose: "Make a thing.", Line: "ctl make"},
				},
			},
		}),
	}
}

func TestHelpWrapsThePurposeOfAnExampleButNotItsCommandLine(t *testing.T) {
	t.Parallel()
	const want = `Usage:  ctl make [OPTION...]

Make a thing.

Examples:
  # Make a thing that is big and red,
  # and print nothing.
  ctl make --big --red --quiet --big --red --quiet

  # Make a thing.
  ctl make

Common options:
  -b, --big   Make it big.
      --red   Make it red.

Other options:
      --quiet   Print nothing.
`
	var out strings.Builder
	s := iostreams.Streams{Out: &out, Width: func() int { return 40 }}
	if err := man.PrintHelp(s.WithDefaults(), guidedApp(), []string{"make"}); err != nil || out.String() != want {
		t.Errorf("got %v:\n%s\nwant:\n%s", err, &out, want)
	}
}

func TestPagesAndReferenceHaveGroupsAndExamples(t *testing.T) {
	t.Parallel()
	pages, err := man.Pages(guidedApp(), man.Source{})
	if err != nil {
		t.Fatal(err)
	}
	root, command, reference := pages[0].Text, pages[2].Text, man.Markdown(guidedApp())
	for _, tt := range []struct{ text, want string }{
		{root, ".SH COMMANDS\n.SS Common commands\n.TP\n\\fBctl\\-make\\fR(1)\nmake a thing\n.SS Other commands\n.TP\n\\fBctl\\-rest"},
		{command, ".SH OPTIONS\n.SS Common options\n.TP\n\\fB\\-b"},
		{command, ".PP\nMake a thing.\n.IP\n.EX\nctl make\n.EE\n.SH EXIT STATUS\n"},
		{command, ".EX\nctl make \\-\\-big "},
		{reference, "**Common commands**\n\n| Command | Description |\n|---|---|\n| [`make`](#ctl-make) | Make a thing. |\n\n**Other commands**"},
		{reference, "Make a thing.\n\n```sh\nctl make\n```\n\n**Common options**\n\n| Option | Description |\n|---|---|\n| `-b, --big` |"},
	} {
		if !strings.Contains(tt.text, tt.want) {
			t.Errorf("want %q in:\n%s", tt.want, tt.text)
		}
	}
}
