// Command nfpm makes a package of a tree of files that is staged already:
// nfpm CONFIG TREE OUT writes OUT, whose name ends in .deb or .rpm. Its times are those of
// SOURCE_DATE_EPOCH; VERSION and ARCH, from the environment, are the package's,
// DEFAULT its /etc/default/skep, and SCRIPTS the directory of its scripts.
// COMPRESSION is how hard to try: gzip:1 to gzip:9; gzip:6, if it is not set.
//
// It is a program of its own, because nfpm's also makes the packages of other
// systems, with some hundred modules that are not needed here.
package main

import (
	"cmp"
	"debug/elf"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/goreleaser/nfpm/v2"
	_ "github.com/goreleaser/nfpm/v2/deb"
	_ "github.com/goreleaser/nfpm/v2/rpm"
)

func main() {
	if len(os.Args) != 4 {
		fmt.Fprintln(os.Stderr, "usage: nfpm CONFIG TREE OUT")
		os.Exit(2)
	}
	if err := pack(os.Args[1], os.Args[2], os.Args[3]); err != nil {
		fmt.Fprintln(os.Stderr, "nfpm:", err)
		os.Exit(1)
	}
}

// describe returns the description of the package in a format.
func describe(config, tree, format string) (*nfpm.Info, error) {
	libc, err := needs(tree + "/usr/lib/skep/runc")
	if err != nil {
		return nil, err
	}
	known := map[string]string{"TREE": tree, "DEFAULT": os.Getenv("DEFAULT"), "VERSION": os.Getenv("VERSION"), "ARCH": os.Getenv("ARCH")}
	if libc != "" {
		if format != "deb" {
			return nil, fmt.Errorf("runc needs the libraries of this machine: want a static one for the format %s", format)
		}
		known["LIBC"], known["LIBSECCOMP"] = "libc6 (>= "+libc+")", "libseccomp2 (>= 2.5.0)"
	}
	c, err := nfpm.ParseFileWithEnvMapping(config, func(name string) string { return known[name] })
	if err != nil {
		return nil, fmt.Errorf("%s: %w", config, err)
	}
	info, err := c.Get(format)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", config, err)
	}
	for _, path := range []*string{&info.Scripts.PostInstall, &info.Scripts.PreRemove, &info.Scripts.PostRemove} {
		*path = os.ExpandEnv(*path)
	}
	info.Deb.Compression = cmp.Or(os.Getenv("COMPRESSION"), "gzip:6")
	info.RPM.Compression = info.Deb.Compression
	if format == "rpm" { // the first line is the summary, and only dpkg wants a dot in an empty line
		info.RPM.Summary, info.Description, _ = strings.Cut(strings.ReplaceAll(info.Description, "\n.\n", "\n\n"), "\n")
	}
	return info, nil
}

func pack(config, tree, out string) error {
	format := strings.TrimPrefix(filepath.Ext(out), ".")
	packager, err := nfpm.Get(format)
	if err != nil {
		return err
	}
	info, err := describe(config, tree, format)
	if err != nil {
		return err
	}
	f, err := os.Create(out + ".new")
	if err != nil {
		return err
	}
	if err := errors.Join(packager.Package(nfpm.WithDefaults(info), f), f.Close()); err != nil {
		return errors.Join(err, os.Remove(out+".new"))
	}
	return os.Rename(out+".new", out)
}

// needs returns the oldest version of glibc that a program runs with, or "" for a static program.
func needs(program string) (string, error) {
	f, err := elf.Open(program)
	if err != nil {
		return "", err
	}
	defer f.Close()
	symbols, err := f.ImportedSymbols()
	if errors.Is(err, elf.ErrNoSymbols) {
		return "", nil
	}
	if err != nil {
		return "", fmt.Errorf("%s: %w", program, err)
	}
	most := []int{0}
	for _, s := range symbols {
		if version, ok := strings.CutPrefix(s.Version, "GLIBC_"); ok {
			if v := numbers(version); slices.Compare(v, most) > 0 {
				most = v
			}
		}
	}
	return strings.Trim(strings.ReplaceAll(fmt.Sprint(most), " ", "."), "[]"), nil
}

// numbers reads "2.34"; what is no number counts as 0.
func numbers(version string) (all []int) {
	for part := range strings.SplitSeq(version, ".") {
		n, _ := strconv.Atoi(part)
		all = append(all, n)
	}
	return all
}
