package arch

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
)

// root is the path of the module's root folder from this package.
const root = "../.."

// A source is a Go file of this module. Generated files and tools are excluded.
type source struct {
	path string // relative to root
	dir  string // the package, relative to root
	file *ast.File
	set  *token.FileSet
	test bool
}

// parseSources parses every source once.
var parseSources = sync.OnceValues(func() ([]source, error) {
	var all []source
	err := filepath.WalkDir(root, func(at string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel := filepath.ToSlash(strings.TrimPrefix(at, root+"/"))
		if d.IsDir() {
			if rel == "bin" || rel == "tools" || d.Name() == "testdata" || at != root && strings.HasPrefix(d.Name(), ".") {
				return filepath.SkipDir
			}
			return nil
		}
		if !strings.HasSuffix(rel, ".go") {
			return nil
		}
		set := token.NewFileSet()
		file, err := parser.ParseFile(set, at, nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		if !ast.IsGenerated(file) && !onlyListsModules(file) {
			all = append(all, source{rel, path.Dir(rel), file, set, strings.HasSuffix(rel, "_test.go")})
		}
		return nil
	})
	return all, err
})

// onlyListsModules reports whether a file only lists dependencies and is never built.
func onlyListsModules(f *ast.File) bool {
	return len(f.Comments) > 0 && f.Comments[0].List[0].Text == "//go:build deps"
}

func sources(t *testing.T) []source {
	t.Helper()
	all, err := parseSources()
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func (s source) at(n ast.Node) string {
	return s.path + ":" + strconv.Itoa(s.set.Position(n.Pos()).Line)
}

func (s source) imports() (paths []string) {
	for _, i := range s.file.Imports {
		p, _ := strconv.Unquote(i.Path.Value)
		paths = append(paths, p)
	}
	return paths
}

// within reports whether pkg is dir or below it.
func within(pkg, dir string) bool { return pkg == dir || strings.HasPrefix(pkg, dir+"/") }

// layerOf returns the most specific entry of floors for pkg, and the number of its layer.
func layerOf(pkg string) (name string, layer int) {
	layer = -1
	for n, line := range strings.Split(strings.TrimSpace(layers), "\n") {
		for candidate := range strings.FieldsSeq(line) {
			if within(pkg, candidate) && len(candidate) > len(name) {
				name, layer = candidate, n
			}
		}
	}
	return name, layer
}

// modulePackage returns the path of an imported package relative to this module, and false for
// other modules.
func modulePackage(imported string) (string, bool) {
	return strings.CutPrefix(imported, module+"/")
}

// mayImport returns why package from must not import package to, or "" if it may.
func mayImport(from, to string) string {
	a, high := layerOf(from)
	b, low := layerOf(to)
	switch {
	case high < 0:
		return fmt.Sprintf("%s is in no layer: add it to layers.go", from)
	case low < 0:
		return fmt.Sprintf("%s is in no layer: add it to layers.go", to)
	case a == b || low < high || slices.Contains(importExceptions[a], b):
		return ""
	case low > high:
		return fmt.Sprintf("%s imports %s, which is in a higher layer: move the shared code to a lower layer, or use an interface", from, to)
	}
	return fmt.Sprintf("%s imports %s, which is in the same layer: connect them through an interface, or add an exception to layers.go", from, to)
}

func TestPackagesImportOnlyLowerLayers(t *testing.T) {
	seen := map[string]bool{}
	for _, s := range sources(t) {
		if _, layer := layerOf(s.dir); layer < 0 {
			t.Errorf("%s: package %s is in no layer: add it to layers.go", s.path, s.dir)
			continue
		}
		for _, imported := range s.imports() {
			to, is := modulePackage(imported)
			if why := ""; is && !s.test {
				if why = mayImport(s.dir, to); why != "" && !seen[why] {
					seen[why] = true
					t.Errorf("%s: %s", s.path, why)
				}
			}
		}
	}
}

func TestLayerEntriesAreAcyclic(t *testing.T) {
	edges := map[string]map[string]string{} // importing entry → imported entry → a file with the import
	for _, s := range sources(t) {
		for _, imported := range s.imports() {
			to, is := modulePackage(imported)
			a, _ := layerOf(s.dir)
			b, _ := layerOf(to)
			if !is || s.test || a == b {
				continue
			}
			if edges[a] == nil {
				edges[a] = map[string]string{}
			}
			edges[a][b] = s.path
		}
	}
	const walking, done = 1, 2
	state := map[string]int{}
	var visit func(at string, trail []string)
	visit = func(at string, trail []string) {
		switch trail = append(trail, at); state[at] {
		case done:
			return
		case walking:
			t.Errorf("import cycle: %s", strings.Join(trail[slices.Index(trail, at):], " -> "))
			return
		}
		state[at] = walking
		for _, next := range slices.Sorted(maps.Keys(edges[at])) {
			visit(next, trail)
		}
		state[at] = done
	}
	for _, at := range slices.Sorted(maps.Keys(edges)) {
		visit(at, nil)
	}
}

func TestImportExceptionsStayWithinOneLayer(t *testing.T) {
	for from, tos := range importExceptions {
		for _, to := range tos {
			a, high := layerOf(from)
			b, low := layerOf(to)
			if a != from || b != to || high != low {
				t.Errorf("import exception %s -> %s: both must be entries of one layer", from, to)
			}
		}
	}
}

func TestImportExceptionsAreUsed(t *testing.T) {
	used := map[string]bool{}
	for _, s := range sources(t) {
		for _, imported := range s.imports() {
			if to, is := modulePackage(imported); is && !s.test {
				a, _ := layerOf(s.dir)
				b, _ := layerOf(to)
				used[a+" -> "+b] = true
			}
		}
	}
	for from, tos := range importExceptions {
		for _, to := range tos {
			if exception := from + " -> " + to; !used[exception] {
				t.Errorf("import exception %s: no file uses it: delete it from layers.go", exception)
			}
		}
	}
}

func TestLibrariesAreImportedOnlyByTheirOwners(t *testing.T) {
	for _, s := range sources(t) {
		for _, imported := range s.imports() {
			for library, importers := range owners {
				owned := slices.ContainsFunc(strings.Fields(importers), func(dir string) bool { return within(s.dir, dir) })
				if within(imported, library) && !owned {
					t.Errorf("%s imports %s: only %s may import it", s.path, imported, importers)
				}
			}
		}
	}
}

func TestPurePackagesHaveNoSideEffects(t *testing.T) {
	for _, s := range sources(t) {
		if s.test || !slices.Contains(pure, s.dir) {
			continue
		}
		for _, imported := range s.imports() {
			for _, bad := range impure {
				if imported == bad || strings.Contains(bad, ".") && within(imported, bad) {
					t.Errorf("%s imports %s: %s is a pure package, without I/O, clock or store", s.path, imported, s.dir)
				}
			}
		}
		for _, use := range clockAndRandomUses(s) {
			t.Errorf("%s: %s is a pure package: take times and random values as arguments", use, s.dir)
		}
	}
}

func TestApplyIsDeterministic(t *testing.T) {
	for _, s := range sources(t) {
		for _, pattern := range deterministic {
			if ok, _ := path.Match(pattern, s.path); !ok || s.test {
				continue
			}
			for _, use := range clockAndRandomUses(s) {
				t.Errorf("%s: every replica runs this code: the proposer must write times and random values into the entry", use)
			}
			if slices.Contains(s.imports(), "log/slog") {
				t.Errorf("%s imports log/slog: apply must return its result instead of logging it", s.path)
			}
		}
	}
}

// clockAndRandomUses lists the uses of the clock and of random values in a file.
func clockAndRandomUses(s source) (uses []string) {
	bad := map[string]*regexp.Regexp{
		"time":         regexp.MustCompile(`^(Now|Since|Until|Sleep|After|AfterFunc|Tick|NewTimer|NewTicker)$`),
		"math/rand":    regexp.MustCompile(`^(Int|Uint|Float|Perm|Shuffle|Seed|Norm|Exp|Read|N$)`),
		"math/rand/v2": regexp.MustCompile(`^(Int|Uint|Float|Perm|Shuffle|Norm|Exp|N$)`),
	}
	for use, sel := range selectors(s) {
		if re := bad[use.pkg]; re != nil && re.MatchString(use.name) {
			uses = append(uses, s.at(sel)+": "+use.pkg+"."+use.name)
		}
	}
	slices.Sort(uses)
	return uses
}

// A use is an identifier of an imported package.
type use struct{ pkg, name string }

// selectors yields every pkg.Name in a file.
func selectors(s source) func(yield func(use, ast.Node) bool) {
	names := map[string]string{}
	for _, i := range s.file.Imports {
		p, _ := strconv.Unquote(i.Path.Value)
		name := path.Base(p)
		if name == "v2" {
			name = path.Base(path.Dir(p))
		}
		if i.Name != nil {
			name = i.Name.Name
		}
		names[name] = p
	}
	return func(yield func(use, ast.Node) bool) {
		ast.Inspect(s.file, func(n ast.Node) bool {
			sel, ok := n.(*ast.SelectorExpr)
			if !ok {
				return true
			}
			if x, ok := sel.X.(*ast.Ident); ok && names[x.Name] != "" {
				yield(use{names[x.Name], sel.Sel.Name}, sel)
			}
			return true
		})
	}
}

func TestContextsComeFromTheCaller(t *testing.T) {
	for _, s := range sources(t) {
		if s.test || s.file.Name.Name == "main" || within(s.dir, "integration") || strings.HasSuffix(s.dir, "test") {
			continue
		}
		logged := logContexts(s)
		for use, sel := range selectors(s) {
			if use.pkg == "context" && (use.name == "Background" || use.name == "TODO") && rootContexts[s.path] == "" && !logged[sel] {
				t.Errorf("%s: context.%s: use the caller's context, or context.WithoutCancel of it with a deadline (or add the reason to layers.go)", s.at(sel), use.name)
			}
		}
	}
}

// logContexts returns the contexts that are only passed to a logger, which never blocks.
func logContexts(s source) map[ast.Node]bool {
	found := map[ast.Node]bool{}
	ast.Inspect(s.file, func(n ast.Node) bool {
		call, ok := n.(*ast.CallExpr)
		if !ok || len(call.Args) == 0 {
			return true
		}
		fun, isMethod := call.Fun.(*ast.SelectorExpr)
		first, isCall := call.Args[0].(*ast.CallExpr)
		if isMethod && isCall && slices.Contains([]string{"LogAttrs", "Log", "Enabled"}, fun.Sel.Name) {
			found[first.Fun] = true
		}
		return true
	})
	return found
}

func TestSecretsAreNotStrings(t *testing.T) {
	secret, public := regexp.MustCompile(`(?i)(token|password|[a-z]key)$`), regexp.MustCompile(`(?i)publickey$`)
	for _, s := range sources(t) {
		if s.test {
			continue
		}
		ast.Inspect(s.file, func(n ast.Node) bool {
			structure, ok := n.(*ast.StructType)
			if !ok {
				return true
			}
			for _, f := range structure.Fields.List {
				kind, ok := f.Type.(*ast.Ident)
				for _, name := range f.Names {
					if ok && kind.Name == "string" && secret.MatchString(name.Name) && !public.MatchString(name.Name) && notSecrets[s.dir+"."+name.Name] == "" {
						t.Errorf("%s: field %s is a string: make it a sealed.Secret, or add the reason to layers.go", s.at(f), name.Name)
					}
				}
			}
			return true
		})
	}
}

func TestEveryPackageHasAComment(t *testing.T) {
	comments := map[string]string{}
	for _, s := range sources(t) {
		if s.test {
			continue
		}
		text := s.file.Doc.Text()
		if text != "" && s.file.Name.Name != "main" && !strings.HasPrefix(text, "Package "+s.file.Name.Name+" ") {
			t.Errorf("%s: the package comment must begin with %q", s.path, "Package "+s.file.Name.Name)
		}
		comments[s.dir] += text
	}
	for dir, text := range comments {
		if text == "" {
			t.Errorf("%s has no package comment: describe what it owns, what other packages do and its invariants", dir)
		}
	}
}

func TestPackageNamesAreSpecific(t *testing.T) {
	for _, s := range sources(t) {
		if name := path.Base(s.dir); slices.Contains(badNames, name) {
			t.Errorf("%s: package name %s is too general: name the package after what it owns", s.path, name)
		}
	}
}

func TestTodosNameAnIssue(t *testing.T) {
	naked := regexp.MustCompile(`\b(TODO|FIXME|XXX)\b`)
	numbered := regexp.MustCompile(`\bTODO\(#\d+\):`)
	for _, s := range sources(t) {
		if s.dir == "internal/arch" {
			continue
		}
		for _, group := range s.file.Comments {
			for _, c := range group.List {
				if naked.MatchString(c.Text) && !numbered.MatchString(c.Text) {
					t.Errorf("%s: %s: want TODO(#n): with the number of an issue", s.at(c), c.Text)
				}
			}
		}
	}
}

func TestErrorsNameTheOperation(t *testing.T) {
	for _, s := range sources(t) {
		if s.test {
			continue
		}
		ast.Inspect(s.file, func(n ast.Node) bool {
			call, ok := n.(*ast.CallExpr)
			if !ok || len(call.Args) == 0 {
				return true
			}
			fun, ok := call.Fun.(*ast.SelectorExpr)
			text, isText := call.Args[0].(*ast.BasicLit)
			if ok && isText && (fun.Sel.Name == "Errorf" || fun.Sel.Name == "New") &&
				(strings.Contains(text.Value, "failed to") || strings.HasPrefix(text.Value, `"error`)) {
				t.Errorf("%s: %s: an error must name the operation and its object, then the cause", s.at(call), text.Value)
			}
			return true
		})
	}
}

// TestRequestHeadersAreSetInOnePlace checks that product code sets headers of calls only in
// internal/rpc/headers.go. The tests in integration/security read its list.
func TestRequestHeadersAreSetInOnePlace(t *testing.T) {
	setters := []string{"AppendToOutgoingContext", "NewOutgoingContext"}
	const place = "internal/rpc/headers.go"
	found := false
	for _, s := range sources(t) {
		if s.test || isTestOnly(s.dir) {
			continue
		}
		ast.Inspect(s.file, func(n ast.Node) bool {
			sel, ok := n.(*ast.SelectorExpr)
			if !ok || !slices.Contains(setters, sel.Sel.Name) {
				return true
			}
			if found = found || strings.HasSuffix(s.path, place); !strings.HasSuffix(s.path, place) {
				t.Errorf("%s: %s sets headers of a call: add them to %s", s.at(n), sel.Sel.Name, place)
			}
			return true
		})
	}
	if !found {
		t.Errorf("%s sets no headers", place)
	}
}

// TestDockersAPIUsesOnlyTheControlAPI keeps Docker's API a translation: it has no way around the permissions, the
// validation and the audit trail of the control API.
func TestDockersAPIUsesOnlyTheControlAPI(t *testing.T) {
	for _, s := range sources(t) {
		if s.test || s.dir != "cli/dockerapi" {
			continue
		}
		for _, imported := range s.imports() {
			if p, _ := modulePackage(imported); within(p, "manager") || within(p, "agent") {
				t.Errorf("%s imports %s: use the control API", s.path, p)
			}
		}
	}
}
