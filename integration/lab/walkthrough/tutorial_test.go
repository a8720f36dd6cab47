//go:build lab

package walkthrough

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/skep-project/skep/integration/internal/guide"
)

// tutorial is the part of the tutorial in which a web server and a database find each other by name. It follows the steps of
// three hosts, as on the page.
var tutorial = Step{"16. The web server of the tutorial counts its visitors in a database that it finds by name", connectToDatabase}

// connectToDatabase runs the commands of the page as they are.
func connectToDatabase(ctx context.Context, s *Stage) error {
	if err := s.prepareTutorial(ctx); err != nil {
		return err
	}
	var commands []guide.Command
	for _, words := range []string{"## Connect a web server to a database", "With `--publish`, the web server answers at port 8080"} {
		transcript, err := guide.Code("../../../docs/tutorial.md", words)
		if err != nil {
			return err
		}
		commands = append(commands, guide.Commands(transcript)...)
	}
	visits, shown := 0, ""
	for _, c := range commands {
		r, err := s.must(ctx, c.Host, c.Line)
		if err != nil {
			return err
		}
		if strings.HasPrefix(c.Line, "curl ") {
			visits++
			if want := fmt.Sprintf(`^visit %d, served by dev0[1-3]\n$`, visits); !regexp.MustCompile(want).MatchString(r.Stdout) {
				return fmt.Errorf("%s: %q, want %q", c.Line, r.Stdout, want)
			}
		}
		shown = r.Stdout
	}
	if visits < 2 || !regexp.MustCompile(`(?m)^ db: +10\.`).MatchString(shown) {
		return errors.New("the page does not show two visits, and then the network with the address of the database")
	}
	return cleanUp(ctx, s)
}

// cleanUp removes the objects of this part as the page does. Then other guides can use their names.
func cleanUp(ctx context.Context, s *Stage) error {
	transcript, err := guide.Code("../../../docs/tutorial.md", "## Clean up", " web bad nowhere=")
	if err != nil {
		return err
	}
	for _, c := range guide.Commands(transcript) {
		if _, err := s.must(ctx, c.Host, c.Line); err != nil {
			return err
		}
	}
	_, err = s.must(ctx, "dev02", "ctl network create shop && ctl service create --detach --name db --network shop --replicas 0 redis")
	return err
}

// prepareTutorial brings the hosts into the state that they have on the page: all are on, and no service publishes a port.
func (s *Stage) prepareTutorial(ctx context.Context) error {
	if err := s.registry.PushImages(ctx, "redis"); err != nil {
		return err
	}
	off, err := s.output(ctx, here, `ctl lab ls --format '{{if eq .Power "off"}}{{.Name}}{{end}}'`)
	if err == nil {
		err = s.boot(ctx, off)
	}
	if err != nil {
		return err
	}
	s.inShell = true
	_, err = s.must(ctx, "dev02", "ctl service rm web")
	return err
}
