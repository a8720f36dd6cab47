package composefile

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/compose-spec/compose-go/v2/template"
	"go.yaml.in/yaml/v4"
)

// A scope contains what compose-go needs to find the files that a document names, and to replace its variables.
type scope struct {
	// dir is the base of the paths of stack files and label files.
	dir string
	// workingDir is the base of project_directory and env_file under include. compose-go has a relative one in included files.
	workingDir string
	lookup     template.Mapping
}

// resolve returns a path that can be relative to dir.
func resolve(dir, path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(dir, path)
}

// include measures the files of one item under include, and returns their services.
func (m *measurement) include(in scope, at Place, item *yaml.Node) (services, error) {
	paths := items(cmp.Or(setting(item, "path"), item))
	if len(paths) == 0 {
		return nil, nil
	}
	first := resolve(in.dir, paths[0].Value)
	if m.including[first] { // compose-go names the cycle
		return nil, nil
	}
	m.including[first] = true
	defer delete(m.including, first)
	inner, err := m.includedScope(in, at, item, first)
	if err != nil {
		return nil, err
	}
	var documents []document
	for _, path := range paths {
		m.included++
		more, err := m.readDocuments(at, resolve(in.dir, path.Value))
		if err != nil {
			return nil, err
		}
		documents = append(documents, more...)
	}
	return m.project(inner, documents)
}

// includedScope returns the scope of the files of one item under include. first is the path of its first file.
func (m *measurement) includedScope(in scope, at Place, item *yaml.Node, first string) (scope, error) {
	inner := scope{dir: filepath.Dir(first)}
	dir := textOf(setting(item, "project_directory"))
	if inner.workingDir = dir; dir != "" {
		inner.dir = resolve(in.workingDir, dir)
	} else if relative, err := filepath.Rel(in.dir, inner.dir); err == nil {
		inner.workingDir = relative
	}
	var files []string
	for _, file := range items(setting(item, "env_file")) {
		files = append(files, resolve(in.workingDir, file.Value))
	}
	if len(files) == 0 {
		files = []string{filepath.Join(inner.dir, ".env")}
	}
	var err error
	inner.lookup, err = m.readVariables(at, files, in.lookup)
	return inner, err
}

// readVariables returns the variables of outer and of files in the format of .env.
func (m *measurement) readVariables(at Place, files []string, outer template.Mapping) (template.Mapping, error) {
	variables := make(map[string]string)
	for _, path := range files {
		text, err := m.read(at, path)
		if err == nil {
			err = m.parseVariables(path, text, variables, outer, m.incomplete)
		}
		if err != nil {
			return nil, err
		}
	}
	return withVariables(outer, variables), nil
}

// readDocuments returns the documents of a file before its first syntax error, which Project returns.
func (m *measurement) readDocuments(at Place, path string) ([]document, error) {
	text, err := m.read(at, path)
	if err != nil {
		return nil, err
	}
	documents, _ := decode(path, text)
	if !m.seen[path] {
		m.seen[path], m.others = true, append(m.others, documents...)
	}
	return documents, nil
}

// read returns the bytes of a file that compose-go will read. It returns none if the file cannot be read, because Project
// returns that error, and for a pipe, which only one of both could read.
func (m *measurement) read(at Place, path string) ([]byte, error) {
	text, err := readAtMost(path, maxBytes+1)
	if err != nil {
		text = nil
	}
	if len(text) > maxBytes {
		return nil, fmt.Errorf("%s: %s: longer than %d bytes", at, path, maxBytes)
	}
	m.bytes += len(text)
	return text, m.checkAt(at)
}

func readAtMost(path string, limit int64) ([]byte, error) {
	if info, err := os.Stat(path); err == nil && info.Mode()&fs.ModeNamedPipe != 0 {
		return nil, errors.ErrUnsupported
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, limit))
}
