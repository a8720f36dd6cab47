package composefile

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/skep-project/skep/internal/lazy"
	"github.com/skep-project/skep/internal/textfile"
)

// A document is one YAML document of a stack file.
type document struct {
	file string
	root *yaml.Node
}

// parse returns the documents of a file, or all errors in its syntax.
func parse(file string, text []byte) ([]document, error) {
	documents, err := decode(file, text)
	if err != nil {
		return nil, syntaxError(file, text, err)
	}
	if len(documents) == 0 {
		return nil, fmt.Errorf("%s: the file is empty", file)
	}
	var faults []error
	for _, d := range documents {
		faults = append(faults, checkKeys(file, d.root)...)
	}
	return documents, errors.Join(faults...)
}

// decode returns the documents of a file. With an error of the YAML parser, it returns those before it.
func decode(file string, text []byte) (documents []document, err error) {
	for decoder := yaml.NewDecoder(bytes.NewReader(text)); ; {
		node := &yaml.Node{}
		if err := decoder.Decode(node); errors.Is(err, io.EOF) {
			return documents, nil
		} else if err != nil {
			return documents, err
		}
		if node.Kind == yaml.DocumentNode && len(node.Content) > 0 {
			node = node.Content[0]
		}
		documents = append(documents, document{file, node})
	}
}

// position matches the beginning of an error about content, with the line.
var position = lazy.Regexp(`(?s)^.*?(?:line |at )(\d+)(?::\d+)?(?:-\d+:\d+)?: *(.*)$`)

// syntaxPosition matches an error of the YAML parser: what it was reading, the line where that began, the line of the
// error, and the message.
var syntaxPosition = lazy.Regexp(`(?s)^yaml: (?:while (.*?) at ` + mark + `: )?(?:` + mark + `: )?(.*)$`)

// mark matches a position of the YAML parser.
const mark = `(?:line (\d+)(?:, column \d+)?|<unknown position>)`

// countsFromZero matches what the YAML parser was reading, or the message, in errors whose first line is 0. That one is
// the unknown position.
var countsFromZero = lazy.Regexp(`^parsing a (block|flow|node)|^did not find expected <`)

// syntaxLine returns the line and the message of an error of the YAML parser. The line is 0 if the error has none. The
// parser notices a bracket or quotation mark that is not closed long after the line with the mistake.
func syntaxLine(err error) (line int, message string) {
	m := syntaxPosition().FindStringSubmatch(err.Error())
	if m == nil {
		return 0, err.Error()
	}
	reading, began, at, message := m[1], m[2], m[3], m[4]
	if at == "" || reading != "" && !strings.Contains(reading, "block") { // a block begins with its first correct line
		at = began
	}
	line, _ = strconv.Atoi(at)
	if countsFromZero().MatchString(reading) || reading == "" && countsFromZero().MatchString(message) {
		line++
	}
	return line, message
}

// plainMessages replaces messages of the YAML parser that do not tell what to change.
var plainMessages = map[string]string{
	"mapping values are not allowed in this context": "unexpected colon: the line above lacks one, or this text needs quotation marks",
	"did not find expected key":                      "no key where one is expected: check the indentation, and quotation marks within the text",
	"did not find expected '-' indicator":            "no - where one is expected: check the indentation",
	"could not find expected ':'":                    "a key without a colon",
	"found unexpected end of stream":                 "a quotation mark is not closed",
	"found character that cannot start any token":    "a text that begins with this character needs quotation marks",
}

var noBreakSpaceFault = textfile.NoBreakSpaceFault("YAML")

// syntaxError returns an error of the YAML parser with its place. Editors insert tabs, which YAML does not accept as
// indentation, and text copied from web pages has no-break spaces or marks of Markdown. The parser's message does not
// say so. Texts of several lines can contain all of these, so they count only beside the error, or if the text is valid without them.
func syntaxError(file string, text []byte, err error) error {
	at, message := syntaxLine(err)
	if at == 0 {
		if m := position().FindStringSubmatch(message); m != nil {
			return fmt.Errorf("%s: line %s: %s", file, m[1], m[2])
		}
		return fmt.Errorf("%s: %s", file, message)
	}
	lines := bytes.Split(text, []byte("\n"))
	for n := max(at-1, 1); n <= min(at+1, len(lines)); n++ {
		line := lines[n-1]
		switch {
		case bytes.HasPrefix(bytes.TrimLeft(line, " "), []byte("\t")) && len(bytes.TrimSpace(line)) > 0:
			return fmt.Errorf("%s: line %d: a tab in the indentation; YAML needs spaces", file, n)
		case bytes.Contains(line, []byte(textfile.NoBreakSpace)):
			return fmt.Errorf("%s: line %d: %s", file, n, noBreakSpaceFault)
		case bytes.HasPrefix(line, []byte("```")):
			return fmt.Errorf("%s: line %d: %s", file, n, textfile.MarkdownFault)
		}
	}
	if n := noBreakSpaceBefore(text, at); n > 0 {
		return fmt.Errorf("%s: line %d: %s", file, n, noBreakSpaceFault)
	}
	return fmt.Errorf("%s: line %d: %s", file, at, cmp.Or(plainMessages[message], message))
}

// checkKeys returns an error for each key that is no text, and for each one that a mapping has twice.
func checkKeys(file string, n *yaml.Node) (faults []error) {
	first := make(map[string]int)
	for i, item := range n.Content {
		if n.Kind == yaml.MappingNode && i%2 == 0 && item.Value != mergeKey {
			line := first[item.Value]
			switch {
			case item.ShortTag() != "!!str":
				faults = append(faults, fmt.Errorf("%s: line %d: the key %s is no text; write it in quotation marks", file, item.Line, item.Value))
			case line != 0:
				faults = append(faults, fmt.Errorf("%s: line %d: the key %s is already in line %d", file, item.Line, item.Value, line))
			}
			first[item.Value] = item.Line
		}
		faults = append(faults, checkKeys(file, item)...)
	}
	return faults
}

// mergeKey is the key with which a mapping takes over the content of others.
const mergeKey = "<<"

// maxMerges limits how many merge keys lead to a setting. Anchors can contain themselves.
const maxMerges = 10

// A Place is a line of a stack file.
type Place struct {
	File string
	Line int
	// document is the number of the document, for the order of places.
	document int
}

// String returns the place as errors begin.
func (p Place) String() string { return fmt.Sprintf("%s: line %d", p.File, p.Line) }

// Compare orders places as the files have them.
func (p Place) Compare(other Place) int {
	return slices.Compare([]int{p.document, p.Line}, []int{other.document, other.Line})
}

// At returns the place of a setting, or of the closest one above it: a setting can come from another file
// that a stack file extends. If several documents have the setting, the last one wins.
func (f *File) At(path ...string) Place {
	place, _ := f.find(path)
	return place
}

// Has reports whether a stack file has a setting. A project does not show that for a number that is 0.
func (f *File) Has(path ...string) bool {
	_, depth := f.find(path)
	return depth == len(path)
}

// find returns the place of a setting, and how many elements of the path lead to it.
func (f *File) find(path []string) (place Place, depth int) {
	depth = -1
	for i, d := range f.documents {
		if _, line, found := d.lookUp(path); found >= depth {
			place, depth = Place{d.file, line, i}, found
		}
	}
	return place, depth
}

// lookUp returns the value and the line of a setting or of the closest one above it, and how many elements of the path lead
// to it.
func (d document) lookUp(path []string) (n *yaml.Node, line, depth int) {
	n, line = d.root, d.root.Line
	for depth < len(path) {
		key := path[depth]
		if depth > 0 && path[depth-1] == "ports" {
			key = portItem(n, key)
		}
		next, at := child(n, key, maxMerges)
		if next == nil {
			break
		}
		n, line, depth = next, at, depth+1
	}
	return n, line, depth
}

// fault returns an error about a setting that does not fit. It names the cause if that is a no-break space: YAML takes it
// for a letter, so that a key does not end before it, and a number after it is text.
func (d document) fault(at Place, path []string, text string) error {
	value, _, depth := d.lookUp(path)
	switch {
	case depth == len(path) && value.Kind == yaml.ScalarNode && strings.Contains(value.Value, textfile.NoBreakSpace):
		at.Line, text = value.Line, noBreakSpaceFault
	case strings.Contains(strings.Join(path, ""), textfile.NoBreakSpace):
		text = noBreakSpaceFault
	}
	return fmt.Errorf("%s: %s: %s", at, cmp.Or(strings.Join(path, "."), "stack file"), text)
}

// portRange matches the end of an item with several ports, such as "8000-8002:80-82/tcp".
var portRange = lazy.Regexp(`(\d+)-(\d+)(?:/\w+)?$`)

// portItem returns the index of the item with a port. In a project, each port of a range is an item of its own.
func portItem(n *yaml.Node, index string) string {
	if n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	left, err := strconv.Atoi(index)
	if err != nil {
		return index
	}
	for i, item := range n.Content {
		count := 1
		if m := portRange().FindStringSubmatch(item.Value); m != nil {
			first, _ := strconv.Atoi(m[1])
			last, _ := strconv.Atoi(m[2])
			count = max(1, last-first+1)
		}
		if left -= count; left < 0 {
			return strconv.Itoa(i)
		}
	}
	return index
}

// child returns the value of a key or the item of a list, and its line. Many settings can be written as a
// mapping and as a list of texts, "KEY=VALUE" or "KEY".
func child(n *yaml.Node, key string, merges int) (value *yaml.Node, line int) {
	if n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	switch n.Kind {
	case yaml.MappingNode:
		return mappingChild(n, key, merges)
	case yaml.SequenceNode:
		if i, err := strconv.Atoi(key); err == nil && i >= 0 && i < len(n.Content) {
			return n.Content[i], n.Content[i].Line
		}
		for _, item := range n.Content {
			if name, _, _ := strings.Cut(item.Value, "="); name == key {
				return item, item.Line
			}
		}
	}
	return nil, 0
}

func mappingChild(n *yaml.Node, key string, merges int) (value *yaml.Node, line int) {
	for i := 0; i+1 < len(n.Content); i += 2 {
		if n.Content[i].Value == key {
			return n.Content[i+1], n.Content[i].Line
		}
	}
	for i := 0; i+1 < len(n.Content) && merges > 0; i += 2 {
		if n.Content[i].Value != mergeKey {
			continue
		}
		merged := []*yaml.Node{n.Content[i+1]}
		if merged[0].Kind == yaml.SequenceNode {
			merged = merged[0].Content
		}
		for _, m := range merged {
			if value, line := child(m, key, merges-1); value != nil {
				return value, line
			}
		}
	}
	return nil, 0
}

// wrongValue matches an error of compose-go about a setting whose variables give it another type, and
// wrongVariable one about an invalid variable in a file that a stack file includes. Both errors go on with the
// value, which can be a secret.
var (
	wrongValue    = lazy.Regexp(`(?m)^error while interpolating (\S+): failed to cast to expected type: (\S*)`)
	wrongVariable = lazy.Regexp(`(?m)^invalid interpolation format for (\S+)\.$`)
)

// wrongForm matches an error of compose-go about a setting whose text it cannot parse, such as a size.
var wrongForm = lazy.Regexp(`(?m)^'(\S+)' (.+)$`)

// parsedValue matches the part of an error of package strconv that quotes the value.
var parsedValue = lazy.Regexp(`parsing "(?:[^"\\]|\\.)*"`)

// dotted changes a path as "services[web].image" into one with dots.
var dotted = strings.NewReplacer("[", ".", "]", "")

// wantedValue returns the type that a function of compose-go expects, whose error begins with the given word.
func wantedValue(word string) string {
	switch {
	case strings.HasPrefix(word, "strconv.ParseFloat"):
		return "a number"
	case strings.HasPrefix(word, "strconv."):
		return "a whole number"
	}
	return "true or false"
}

// otherFile matches an error of compose-go about the syntax of a file that a stack file extends or includes.
var otherFile = lazy.Regexp(`(?s)failed to parse (.+?): (yaml: .*)`)

// locate adds the place to an error of compose-go, which names only the path of a setting.
func (f *File) locate(err error) error {
	if m := otherFile().FindStringSubmatch(err.Error()); m != nil {
		if text, unread := textfile.Read(m[1], maxBytes); unread == nil {
			return syntaxError(m[1], text, errors.New(m[2]))
		}
	}
	text := parsedValue().ReplaceAllString(err.Error(), "parsing the value")
	for _, file := range f.details.ConfigFiles {
		text = strings.ReplaceAll(text, "validating "+file.Filename+": ", "")
	}
	text = strings.Replace(text, "one of file|environment must be set", "no data: want file, environment, or external: true", 1)
	var faults []error
	for _, m := range wrongValue().FindAllStringSubmatch(text, -1) {
		path := strings.Split(m[1], ".")
		at := f.At(path...)
		faults = append(faults, f.documents[at.document].fault(at, path, fmt.Sprintf("want %s, also as the value of a variable", wantedValue(m[2]))))
	}
	for _, m := range wrongVariable().FindAllStringSubmatch(text, -1) {
		faults = append(faults, fmt.Errorf("%s: %s: %s", f.At(strings.Split(m[1], ".")...), m[1], invalidVariable))
	}
	for _, m := range wrongForm().FindAllStringSubmatch(text, -1) {
		path := dotted.Replace(m[1])
		faults = append(faults, fmt.Errorf("%s: %s: %s", f.At(strings.Split(path, ".")...), path, m[2]))
	}
	if len(faults) == 0 {
		faults = f.wrongPorts()
	}
	if len(faults) > 0 {
		return errors.Join(faults...)
	}
	if m := position().FindStringSubmatch(text); m != nil && len(f.details.ConfigFiles) == 1 {
		return fmt.Errorf("%s: line %s: %s", f.documents[0].file, m[1], m[2])
	}
	for word := range strings.FieldsSeq(text) {
		path := strings.Split(dotted.Replace(strings.Trim(word, `"':,`)), ".")
		if place, depth := f.find(path); len(path) > 1 && depth > 1 {
			return fmt.Errorf("%s: %s", place, text)
		}
	}
	return fmt.Errorf("%s: %s", f.documents[0].file, text)
}
