package cli

import "runtime/debug"

// Release is the version number of bsmtpd. The package, the SBOM and the API all take it from here, and a test
// compares the manifests with it.
const Release = "2.0.0"

// commitDigits is the length of an abbreviated commit hash.
const commitDigits = 12

// Version returns Release with the commit as build metadata (Semantic Versioning 2.0.0, item 10), such as
// "2.0.0+3d279bb0c1d3". The suffix ".modified" marks uncommitted changes. A build outside a Git checkout has no
// metadata.
func Version() string {
	commit := Commit()
	switch {
	case commit == "":
		return Release
	case buildSetting("vcs.modified") == "true":
		return Release + "+" + commit + ".modified"
	}
	return Release + "+" + commit
}

// Commit returns the abbreviated hash of the commit from which the binary was built, or "" if it is unknown.
func Commit() string {
	hash := buildSetting("vcs.revision")
	return hash[:min(commitDigits, len(hash))]
}

func buildSetting(key string) string {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, s := range info.Settings {
			if s.Key == key {
				return s.Value
			}
		}
	}
	return ""
}
