package man

import (
	"runtime/debug"
	"strconv"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/version"
)

// Command returns "ctl man". app returns the commands to document.
func Command(s *iostreams.Streams, app func() *cli.App) *cli.Command {
	return &cli.Command{
		Name:      "man",
		Usage:     "write the manual pages into a directory",
		ArgsUsage: "DIR",
		Description: "The pages are written to DIR/man1 and DIR/man8; DIR is for example /usr/local/share/man. " +
			"Packages already contain the pages. This command is for a binary that was installed without a package.",
		Action: func(c *cli.Context) error {
			if c.Args().Len() != 1 {
				return iostreams.UsageError("man: want one directory, got %d", c.Args().Len())
			}
			pages, err := Pages(app(), ThisBuild(s))
			if err != nil {
				return err
			}
			return Write(c.Args().First(), pages)
		},
	}
}

// ThisBuild returns the origin of the pages of this program.
func ThisBuild(s *iostreams.Streams) Source {
	return Source{Version: version.Version, Date: buildDate(s)}
}

// buildDate returns the date of the commit that ctl was built from. If the build does not record it, the date is that of
// SOURCE_DATE_EPOCH, so that a package has the same bytes on each day, or else today.
func buildDate(s *iostreams.Streams) string {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, setting := range info.Settings {
			if setting.Key == "vcs.time" && len(setting.Value) >= len("2006-01-02") {
				return setting.Value[:len("2006-01-02")]
			}
		}
	}
	date := s.Now()
	if seconds, err := strconv.ParseInt(s.Getenv("SOURCE_DATE_EPOCH"), 10, 64); err == nil {
		date = time.Unix(seconds, 0)
	}
	return date.UTC().Format(time.DateOnly)
}
