package deploy

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/google/pprof/profile"
)

const pgoFlag = "-pgo=deploy/bsmtpd.pgo"

// A stub takes the place of Go. It prints its arguments and fails, so that nothing is built or installed.
func TestOnlyPackagedBuildsUseTheProfile(t *testing.T) {
	dir := t.TempDir()
	for _, err := range []error{
		os.CopyFS(dir+"/deploy/scripts", os.DirFS("scripts")),
		os.WriteFile(dir+"/Makefile", []byte(readText(t, "../Makefile")), 0o600),
		os.WriteFile(dir+"/go", []byte("#!/bin/sh\necho stub \"$@\" >&2\nexit 1\n"), 0o700),
		os.Symlink("go", dir+"/dpkg-deb"),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	for args, want := range map[string]bool{"build": false, "packaged": true, "install": true, "deb": true, "deb PGO=off": false} {
		cmd := exec.Command("make", strings.Fields("-s "+args)...)
		cmd.Dir, cmd.Env = dir, []string{"PATH=" + dir + ":" + os.Getenv("PATH"), "DESTDIR=" + dir + "/root"}
		out, err := cmd.CombinedOutput()
		if !strings.Contains(string(out), "stub build") || strings.Contains(string(out), pgoFlag) != want {
			t.Errorf("make %s: want a build with PGO = %v, got %v: %s", args, want, err, out)
		}
	}
	if !strings.Contains(readText(t, "Dockerfile"), pgoFlag) {
		t.Errorf("the Dockerfile lacks %s", pgoFlag)
	}
	if _, err := os.Stat("../cmd/bsmtpd/default.pgo"); err == nil {
		t.Error("cmd/bsmtpd/default.pgo would slow down every development build")
	}
}

// The compiler silently ignores the samples of functions that have been renamed or moved.
func TestHotFunctionsOfTheProfileExist(t *testing.T) {
	const maxStalePercent = 15
	p, err := profile.ParseData([]byte(readText(t, "bsmtpd.pgo")))
	if err != nil {
		t.Fatal(err)
	}
	// The groups are the package, a function or type, and a method or closure.
	symbol := regexp.MustCompile(`^bsmtpd/([\w/]+)\.\(?\*?(\w+)(?:\[.*\])?\)?(\.\w+)?`)
	packages, stale := map[string]map[string]bool{}, map[string]int64{}
	var weight, staleWeight int64
	for _, sample := range p.Sample {
		for _, location := range sample.Location {
			for _, line := range location.Line {
				m := symbol.FindStringSubmatch(line.Function.Name)
				if m == nil {
					continue
				}
				if packages[m[1]] == nil {
					packages[m[1]] = declaredFunctions(t, "../"+m[1])
				}
				weight += sample.Value[0]
				if declared := packages[m[1]]; !declared[m[2]] && !declared[m[2]+m[3]] {
					stale[m[0]] += sample.Value[0]
					staleWeight += sample.Value[0]
				}
			}
		}
	}
	if 100*staleWeight >= maxStalePercent*weight {
		t.Errorf("%d of %d samples in bsmtpd's code are of functions that no longer exist; run \"make pgo\": %v", staleWeight, weight, stale)
	}
}

var functionDeclaration = regexp.MustCompile(`^func (?:\((?:\w+ )?\*?(\w+)[^)]*\) )?(\w+)`)

// declaredFunctions returns the functions and methods in dir, as "Function" and "Type.Method".
func declaredFunctions(t *testing.T, dir string) map[string]bool {
	names := map[string]bool{"init": true}
	files, _ := filepath.Glob(dir + "/*.go")
	for _, file := range files {
		for line := range strings.Lines(readText(t, file)) {
			if m := functionDeclaration.FindStringSubmatch(line); m != nil {
				names[strings.TrimPrefix(m[1]+"."+m[2], ".")] = true
			}
		}
	}
	return names
}

func readText(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
