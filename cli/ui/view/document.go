package view

import (
	"embed"
	"fmt"
	"html/template"
	"io/fs"
	"strings"
	"sync"
	"unicode"

	"github.com/skep-project/skep/internal/version"
)

//go:embed templates static
var files embed.FS

// Static returns the style sheet, the script and the icons.
func Static() fs.FS {
	static, _ := fs.Sub(files, "static") // fails only for an invalid name
	return static
}

// A template encloses each element that can change by itself in {{part}} and {{endpart}}, and gives it an id. No text
// can contain these marks, because the escaping of HTML replaces NUL.
const (
	mark      = "\x00"
	beginPart = mark + "<"
	endPart   = mark + ">"
)

// templates are parsed on first use, so that the other commands of ctl do not wait for it.
var templates = sync.OnceValues(func() (*template.Template, error) {
	return template.New("").Funcs(template.FuncMap{
		"part":    func() template.HTML { return beginPart },
		"endpart": func() template.HTML { return endPart },
		"version": func() string { return version.Version },
	}).ParseFS(files, "templates/*.html")
})

// A Document is a rendered page.
type Document struct {
	HTML, Title string

	layout string
	root   part
}

// A part is an element that a patch can replace.
type part struct {
	id, html string
	// own is html with ids in place of the children.
	own      string
	children []part
}

// Render returns the HTML of the page.
func (p *Page) Render() (*Document, error) {
	text, err := execute(p.layout, p)
	if err != nil {
		return nil, err
	}
	root, _ := parsePart(text)
	return &Document{HTML: root.html, Title: visible(p.Title), layout: p.layout, root: root}, nil
}

func execute(name string, data any) (string, error) {
	all, err := templates()
	if err != nil {
		return "", err
	}
	var b strings.Builder
	if err := all.ExecuteTemplate(&b, name, data); err != nil {
		return "", fmt.Errorf("render %s: %w", name, err)
	}
	pieces := strings.Split(b.String(), mark)
	for i := range pieces {
		pieces[i] = visible(pieces[i])
	}
	return strings.Join(pieces, mark), nil
}

// visible replaces each character that controls a terminal or the direction of text by its escape: \u202e.
func visible(text string) string {
	hidden := func(r rune) bool {
		return r != '\n' && r != '\t' && unicode.IsControl(r) || r > unicode.MaxLatin1 && unicode.Is(unicode.Bidi_Control, r)
	}
	text = strings.ToValidUTF8(text, "\uFFFD")
	if !strings.ContainsFunc(text, hidden) {
		return text
	}
	var b strings.Builder
	for _, r := range text {
		if hidden(r) {
			fmt.Fprintf(&b, `\u%04x`, r)
		} else {
			b.WriteRune(r)
		}
	}
	return b.String()
}

// parsePart reads a part up to its end mark, and returns the text after that.
func parsePart(text string) (p part, rest string) {
	var html, own strings.Builder
	for {
		at := strings.Index(text, mark)
		if at < 0 {
			at, text = len(text), text+endPart
		}
		html.WriteString(text[:at])
		own.WriteString(text[:at])
		if rest, ended := strings.CutPrefix(text[at:], endPart); ended {
			p.html, p.own = html.String(), own.String()
			_, after, _ := strings.Cut(p.html, ` id="`)
			p.id, _, _ = strings.Cut(after, `"`)
			return p, rest
		}
		var child part
		child, text = parsePart(text[at+len(beginPart):])
		p.children = append(p.children, child)
		html.WriteString(child.html)
		own.WriteString(mark + child.id + mark)
	}
}

// Patch returns the elements that differ from those of old, each with its id. If old is nil, it returns all. ok is
// false if the documents are different views, so that the tab must load the page again.
func (d *Document) Patch(old *Document) (elements []string, ok bool) {
	if old != nil && (old.layout != d.layout || len(old.root.children) != len(d.root.children)) {
		return nil, false
	}
	for i, p := range d.root.children {
		var before part
		if old != nil {
			before = old.root.children[i]
		}
		elements = p.appendChanges(elements, before)
	}
	return elements, true
}

// appendChanges appends the smallest elements that make old equal to p.
func (p part) appendChanges(elements []string, old part) []string {
	if p.own != old.own {
		return append(elements, p.html)
	}
	for i, child := range p.children {
		elements = child.appendChanges(elements, old.children[i])
	}
	return elements
}
