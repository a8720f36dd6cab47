// Conditions finds the conditions whose removal fails no test. "make conditions" runs it for the planner.
//
//	conditions [-skip TESTS] FILE...
//
// A condition is an operand of && or ||, or one of several expressions in a case of a switch without a tag. The files must
// belong to one package. Its tests are compiled once, with a switch for each condition, and run once for each.
// The files do not change.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
)

// runLimit ends tests that the removal of a condition has sent into a loop.
const runLimit = "20s"

func main() {
	skip := flag.String("skip", "", "leave out the tests that match this `regexp`")
	flag.Parse()
	if err := run(context.Background(), flag.Args(), *skip, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "conditions:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, files []string, skip string, out io.Writer) error {
	if len(files) == 0 {
		return errors.New("want the Go files of one package")
	}
	scratch, err := os.MkdirTemp("", "conditions")
	if err != nil {
		return err
	}
	defer os.RemoveAll(scratch) //nolint:errcheck // it is temporary
	overlay, all, err := writeOverlay(scratch, files)
	if err != nil {
		return err
	}
	command := func(removed int, name string, args ...string) ([]byte, error) {
		cmd := exec.CommandContext(ctx, name, args...)
		cmd.Dir = filepath.Dir(files[0])
		cmd.Env = append(cmd.Environ(), fmt.Sprint(removedVariable, "=", removed))
		return cmd.CombinedOutput()
	}
	tests, flags := filepath.Join(scratch, "tests"), []string{"-test.failfast", "-test.timeout", runLimit, "-test.skip", skip}
	if text, err := command(0, "go", "test", "-c", "-vet=off", "-overlay", overlay, "-o", tests); err != nil {
		return fmt.Errorf("compile the tests: %w\n%s", err, text)
	}
	if text, err := command(0, tests, flags...); err != nil {
		return fmt.Errorf("the tests fail with all conditions: %w\n%s", err, text)
	}
	untested := 0
	for i, c := range all {
		if _, err := command(i+1, tests, flags...); err == nil {
			fmt.Fprintln(out, c)
			untested++
		} else if !errors.As(err, new(*exec.ExitError)) {
			return fmt.Errorf("run the tests: %w", err)
		}
	}
	if untested > 0 {
		return fmt.Errorf("the tests pass without %d of %d conditions: give each a test, or delete it", untested, len(all))
	}
	fmt.Fprintf(out, "each of %d conditions has a test\n", len(all))
	return nil
}

// writeOverlay writes the files with switches into dir. It returns the argument for go's -overlay, and the conditions.
func writeOverlay(dir string, files []string) (path string, all []string, err error) {
	var r rewriter
	sources, replace := map[string][]byte{}, map[string]string{}
	for _, file := range files {
		if sources[filepath.Base(file)], err = r.rewrite(file); err != nil {
			return "", nil, err
		}
	}
	sources["removed_condition.go"] = r.declaration()
	for name, text := range sources {
		replace[name] = filepath.Join(dir, name)
		if err := os.WriteFile(replace[name], text, 0o600); err != nil {
			return "", nil, err
		}
	}
	text, err := json.Marshal(struct{ Replace map[string]string }{replace})
	if err != nil {
		return "", nil, err
	}
	path = filepath.Join(dir, "overlay.json")
	return path, r.conditions, os.WriteFile(path, text, 0o600)
}
