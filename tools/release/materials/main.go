// Materials lists what Go programs contain, from the data that the compiler has written into them:
//
//	materials -version VERSION -bill FILE -licenses FILE [-debian 'NAME=VERSION...'] PROGRAM...
//
// The bill has the format CycloneDX 1.6. The licenses are those of the Go modules, from Go's module cache. -debian names the source
// packages of the C libraries in the programs that use cgo. Equal programs give equal bytes.
package main

import (
	"debug/buildinfo"
	"encoding/json"
	"errors"
	"flag"
	"log"
	"os"
	"strings"
)

func main() {
	log.SetFlags(0)
	version := flag.String("version", "", "the version of the release")
	billFile := flag.String("bill", "", "the file for the bill of materials")
	licenseFile := flag.String("licenses", "", "the file for the licenses")
	debian := flag.String("debian", "", "the C libraries, as NAME=VERSION with spaces between them")
	flag.Parse()
	if *version == "" || *billFile == "" || *licenseFile == "" || flag.NArg() == 0 {
		log.Fatal("usage: materials -version VERSION -bill FILE -licenses FILE [-debian 'NAME=VERSION...'] PROGRAM...")
	}
	var programs []program
	for _, path := range flag.Args() {
		p, err := readProgram(path)
		if err != nil {
			log.Fatalf("read %s: %v", path, err)
		}
		if p.Main.Sum == "" { // built from the checkout. Go knows only tags, so it has recorded "(devel)" or v0.0.0 with the commit
			p.Main.Version = *version
		}
		programs = append(programs, p)
	}
	text, err := licensesOf(programs)
	if err != nil {
		log.Fatalf("collect the licenses: %v", err)
	}
	list, err := json.MarshalIndent(billOf(*version, programs, strings.Fields(*debian)), "", " ")
	if err := errors.Join(err, os.WriteFile(*billFile, append(list, '\n'), 0o644), os.WriteFile(*licenseFile, text, 0o644)); err != nil {
		log.Fatal(err)
	}
}

// A program is a file and the record of its build. Its modules are those that replace others.
type program struct {
	path string
	data []byte
	*buildinfo.BuildInfo
}

func readProgram(path string) (program, error) {
	info, err := buildinfo.ReadFile(path)
	if err != nil {
		return program{}, err
	}
	for i, module := range info.Deps {
		if module.Replace != nil {
			info.Deps[i] = module.Replace
		}
	}
	data, err := os.ReadFile(path)
	return program{path, data, info}, err
}

func (p program) setting(key string) string {
	for _, s := range p.Settings {
		if s.Key == key {
			return s.Value
		}
	}
	return ""
}
