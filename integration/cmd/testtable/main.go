// Testtable prints the times of the phases of a tier and its slowest tests, and checks that no test is lost.
//
// Its argument is the directory in which the phases store their results: the file "phases" with a line "name TAB seconds
// TAB CPU seconds" for each phase, and the output of "go test -json" in files that end in ".json". It runs in the root
// of the repository.
package main

import (
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"strings"
)

func main() {
	seconds := flag.Int("seconds", 0, "the duration of the run")
	tier := flag.String("check", "", "look for lost tests after this `tier`: ci, or long for one of its parts")
	long := flag.String("long", "", "the `packages` whose long tests make test-long or this part of it runs, as ./DIR with spaces between them")
	flag.Parse()
	if flag.NArg() != 1 || *tier != "" && *tier != "ci" && *tier != "long" {
		fmt.Fprintln(os.Stderr, "usage: testtable [FLAGS] DIR")
		flag.PrintDefaults()
		os.Exit(2)
	}
	if err := run(os.DirFS(flag.Arg(0)), *seconds, *tier, strings.Fields(*long)); err != nil {
		fmt.Fprintln(os.Stderr, "testtable:", err)
		os.Exit(1)
	}
}

func run(dir fs.FS, seconds int, tier string, longPackages []string) error {
	phases, err := readPhases(dir)
	if err != nil {
		return err
	}
	r, err := readResults(dir)
	if err != nil {
		return err
	}
	if err := write(os.Stdout, phases, r, seconds); err != nil {
		return err
	}
	switch tier {
	case "ci":
		return errors.Join(checkPhases(phases), checkCI(os.DirFS("."), r, longPackages))
	case "long":
		return checkLongPart(os.DirFS("."), r, longPackages)
	}
	return nil
}
