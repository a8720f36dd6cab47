package main

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
)

// A bill has no time and no serial number, which would differ between builds.
type bill struct {
	Format   string `json:"bomFormat"`
	Spec     string `json:"specVersion"`
	Version  int    `json:"version"`
	Metadata struct {
		Component component `json:"component"`
	} `json:"metadata"`
	Components   []component  `json:"components"`
	Dependencies []dependency `json:"dependencies"`
}

type component struct {
	Ref     string `json:"bom-ref"`
	Type    string `json:"type"`
	Name    string `json:"name"`
	Version string `json:"version"`
	URL     string `json:"purl"`
	Hashes  []hash `json:"hashes,omitempty"`
}

type hash struct {
	Algorithm string `json:"alg"`
	Content   string `json:"content"`
}

type dependency struct {
	Ref       string   `json:"ref"`
	DependsOn []string `json:"dependsOn"`
}

func packageURL(kind, name, version string) string {
	return "pkg:" + kind + "/" + name + "@" + strings.ReplaceAll(version, "+", "%2B")
}

func library(name, version, url string) component {
	return component{Ref: url, Type: "library", Name: name, Version: version, URL: url}
}

// librariesOf returns the libraries in a program. debian has the C libraries as NAME=VERSION.
func librariesOf(p program, debian []string) []component {
	goVersion := strings.TrimPrefix(p.GoVersion, "go")
	all := []component{library("stdlib", goVersion, packageURL("golang", "stdlib", goVersion))}
	for _, m := range p.Deps {
		all = append(all, library(m.Path, m.Version, packageURL("golang", m.Path, m.Version)))
	}
	if p.setting("CGO_ENABLED") == "1" {
		for _, source := range debian {
			name, version, _ := strings.Cut(source, "=")
			all = append(all, library(name, version, packageURL("deb", "debian/"+name, version)+"?arch=source&distro=debian-12"))
		}
	}
	return all
}

// billOf lists each library once, and with each program the libraries that it contains.
func billOf(version string, programs []program, debian []string) bill {
	b := bill{Format: "CycloneDX", Spec: "1.6", Version: 1}
	b.Metadata.Component = component{Ref: "skep", Type: "application", Name: "skep", Version: version, URL: packageURL("github", "skep-project/skep", version)}
	whole, libraries := dependency{Ref: "skep"}, map[string]component{}
	for _, p := range programs {
		name := filepath.Base(p.path)
		uses := dependency{Ref: name + "-" + p.setting("GOARCH")}
		for _, l := range librariesOf(p, debian) {
			libraries[l.Ref] = l
			uses.DependsOn = append(uses.DependsOn, l.Ref)
		}
		b.Components = append(b.Components, component{
			Ref: uses.Ref, Type: "application", Name: name, Version: p.Main.Version,
			URL:    packageURL("golang", p.Main.Path, p.Main.Version) + "?goarch=" + p.setting("GOARCH") + "&goos=" + p.setting("GOOS"),
			Hashes: []hash{{"SHA-256", fmt.Sprintf("%x", sha256.Sum256(p.data))}},
		})
		b.Dependencies = append(b.Dependencies, uses)
		whole.DependsOn = append(whole.DependsOn, uses.Ref)
	}
	for _, ref := range slices.Sorted(maps.Keys(libraries)) {
		b.Components = append(b.Components, libraries[ref])
	}
	b.Dependencies = append(b.Dependencies, whole)
	return b
}
