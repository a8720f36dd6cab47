package composefile

import (
	"os"
	"path/filepath"

	"github.com/compose-spec/compose-go/v2/template"
	"go.yaml.in/yaml/v4"

	"github.com/skep-project/skep/internal/textfile"
)

// otherDocuments returns the documents of the files that the stack files include or extend, also through other files. It
// omits files with errors, which Project returns.
func (f *File) otherDocuments() (all []document) {
	seen := make(map[string]bool)
	var visit func(dir string, documents []document)
	visit = func(dir string, documents []document) {
		for _, d := range documents {
			for _, name := range d.otherFiles() {
				path, _ := template.Substitute(name, f.LookupEnv) // checkVariables returns the error
				if !filepath.IsAbs(path) {
					path = filepath.Join(dir, path)
				}
				if !seen[path] {
					seen[path] = true
					more := readDocuments(path)
					all = append(all, more...)
					visit(filepath.Dir(path), more)
				}
			}
		}
	}
	visit(f.details.WorkingDir, f.documents)
	return all
}

// readDocuments returns the documents of a file, or none if it has an error.
func readDocuments(path string) []document {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() { // only compose-go may read a pipe
		return nil
	}
	text, err := textfile.Read(path, maxBytes)
	if err != nil {
		return nil
	}
	documents, err := parse(path, text)
	if err != nil {
		return nil
	}
	return documents
}

// otherFiles returns the paths under include and extends, as the document has them.
func (d document) otherFiles() (paths []string) {
	add := func(n *yaml.Node, keys ...string) {
		if value, _, depth := (document{root: n}).lookUp(keys); depth == len(keys) {
			var one string
			var several []string
			if value.Decode(&one) == nil {
				paths = append(paths, one)
			} else if value.Decode(&several) == nil {
				paths = append(paths, several...)
			}
		}
	}
	if include, _ := child(d.root, "include", maxMerges); include != nil {
		for _, item := range include.Content {
			add(item)
			add(item, "path")
		}
	}
	if services, _ := child(d.root, "services", maxMerges); services != nil {
		for _, service := range services.Content {
			add(service, "extends", "file")
		}
	}
	return paths
}
