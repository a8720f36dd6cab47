// Release packs programs into the archive that follows ctl in the one file:
//
//	release ARCHIVE PROGRAM...
//
// Equal programs give equal bytes. Package internal/bundle reads the archive and describes its format.
package main

import (
	"archive/zip"
	"bytes"
	"crypto/sha256"
	"fmt"
	"log"
	"os"
	"path/filepath"
)

func main() {
	log.SetFlags(0)
	if len(os.Args) < 3 {
		log.Fatal("usage: release ARCHIVE PROGRAM...")
	}
	if err := pack(os.Args[1], os.Args[2:]); err != nil {
		log.Fatalf("pack %s: %v", os.Args[1], err)
	}
}

func pack(path string, programs []string) error {
	var archive bytes.Buffer
	w, sum := zip.NewWriter(&archive), sha256.New()
	for _, program := range programs {
		data, err := os.ReadFile(program)
		if err != nil {
			return err
		}
		fmt.Fprintf(sum, "%x %s\n", sha256.Sum256(data), filepath.Base(program))
		f, err := w.Create(filepath.Base(program)) // without a time
		if err != nil {
			return err
		}
		if _, err := f.Write(data); err != nil {
			return err
		}
	}
	if err := w.SetComment(fmt.Sprintf("skep-runtime %x", sum.Sum(nil)[:8])); err != nil {
		return err
	}
	if err := w.Close(); err != nil {
		return err
	}
	if err := os.WriteFile(path+".new", archive.Bytes(), 0o644); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}
