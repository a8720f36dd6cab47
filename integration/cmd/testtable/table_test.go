package main

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"testing/fstest"
	"time"
)

// The events are shortened output of "go test -json".
const (
	ranTests = `{"Action":"start","Package":"github.com/skep-project/skep/manager/store"}
{"Action":"pass","Package":"github.com/skep-project/skep/manager/store","Test":"TestSlow/part","Elapsed":8}
{"Action":"pass","Package":"github.com/skep-project/skep/manager/store","Test":"TestSlow","Elapsed":9.25}
{"Action":"fail","Package":"github.com/skep-project/skep/manager/store","Test":"TestBroken","Elapsed":0.5}
{"Action":"output","Package":"github.com/skep-project/skep/manager/store","Output":"FAIL\tgithub.com/skep-project/skep/manager/store\t9.8s\n"}
{"Action":"fail","Package":"github.com/skep-project/skep/manager/store","Elapsed":9.8}
`
	reusedTests = `{"Action":"pass","Package":"github.com/skep-project/skep/ca","Test":"TestOfAFormerRun","Elapsed":70}
{"Action":"output","Package":"github.com/skep-project/skep/ca","Output":"ok  \tgithub.com/skep-project/skep/ca\t(cached)\n"}
{"Action":"pass","Package":"github.com/skep-project/skep/ca","Elapsed":0}
`
)

func TestTheTableListsPhasesAndTheSlowestTestsThatRan(t *testing.T) {
	dir := fstest.MapFS{
		"phases":     {Data: []byte("buf lint\t2\t1\nunit\t75\t140\n")},
		"unit.json":  {Data: []byte(ranTests + reusedTests)},
		"build.json": {Data: nil},
	}
	phases, err := readPhases(dir)
	if err != nil {
		t.Fatal(err)
	}
	tests, err := readResults(dir)
	if err != nil {
		t.Fatal(err)
	}
	var got bytes.Buffer
	if err := write(&got, phases, tests, 80); err != nil {
		t.Fatal(err)
	}
	want := `
PHASE      SECONDS   CPU SECONDS
buf lint   2         1
unit       75        140

SLOWEST TESTS   SECONDS   PACKAGE
TestSlow        9.2       manager/store
TestBroken      0.5       manager/store

This run took 80 s. The results of 1 of 2 packages are from a former run of the same code.
3 passed, 1 failed, 0 skipped
`
	if got.String() != want {
		t.Errorf("got:\n%s\nwant:\n%s", &got, want)
	}
}

func TestTheTableNamesEachTestAboveTwoMinutes(t *testing.T) {
	r := results{took: map[test]time.Duration{}}
	for i := range 9 {
		r.took[test{"ca", fmt.Sprint("Test", i)}] = time.Duration(119+i) * time.Second
	}
	var got bytes.Buffer
	if err := write(&got, nil, r, 0); err != nil || strings.Count(got.String(), "\nTest") != 7 {
		t.Errorf("error %v, want the seven tests from 121 s in:\n%s", err, &got)
	}
}

func TestAPhaseWithoutSecondsIsRefused(t *testing.T) {
	if _, err := readPhases(fstest.MapFS{"phases": {Data: []byte("unit\n")}}); err == nil {
		t.Error("no error for a line without seconds")
	}
}
