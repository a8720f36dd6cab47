module github.com/skep-project/skep/tools/release

go 1.26.8
