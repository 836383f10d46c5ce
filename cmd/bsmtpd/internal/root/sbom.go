package root

import (
	"encoding/json"
	"net/url"
	"runtime/debug"
	"strings"
)

// sbom is a software bill of materials in the JSON format of CycloneDX 1.6. It has no serial number or timestamp, so
// that the package is reproducible.
type sbom struct {
	Format      string `json:"bomFormat"`
	SpecVersion string `json:"specVersion"`
	Version     int    `json:"version"` // of the document
	Metadata    struct {
		Component sbomComponent `json:"component"`
	} `json:"metadata"`
	Components   []sbomComponent  `json:"components"`
	Dependencies []sbomDependency `json:"dependencies"`
}

type sbomComponent struct {
	Ref        string         `json:"bom-ref"`
	Type       string         `json:"type"`
	Name       string         `json:"name"`
	Version    string         `json:"version,omitempty"`
	PackageURL string         `json:"purl"`
	Properties []sbomProperty `json:"properties,omitempty"`
}

type sbomProperty struct {
	Name  string `json:"name"`
	Value string `json:"value"`
}

type sbomDependency struct {
	Ref       string   `json:"ref"`
	DependsOn []string `json:"dependsOn"`
}

// renderSBOM lists the Go standard library and the modules that are linked into a binary.
func renderSBOM(info *debug.BuildInfo, version string) ([]byte, error) {
	doc := sbom{Format: "CycloneDX", SpecVersion: "1.6", Version: 1}
	doc.Metadata.Component = newSBOMComponent("application", "generic", "bsmtpd", version)
	goVersion, _, _ := strings.Cut(info.GoVersion, " ") // experiments may follow
	doc.Components = []sbomComponent{newSBOMComponent("library", "golang", "stdlib", strings.TrimPrefix(goVersion, "go"))}
	for _, m := range info.Deps {
		if m.Replace != nil && m.Replace.Sum != "" { // a replacement without a checksum is a local directory
			m = m.Replace
		}
		c := newSBOMComponent("library", "golang", m.Path, m.Version)
		if m.Sum != "" { // not a CycloneDX hash, because it covers a file list and not an archive
			c.Properties = []sbomProperty{{"go.sum", m.Sum}}
		}
		doc.Components = append(doc.Components, c)
	}
	linked := sbomDependency{Ref: doc.Metadata.Component.Ref}
	for _, c := range doc.Components {
		linked.DependsOn = append(linked.DependsOn, c.Ref)
	}
	doc.Dependencies = []sbomDependency{linked}
	data, err := json.MarshalIndent(doc, "", "  ")
	return append(data, '\n'), err
}

func newSBOMComponent(componentType, packageType, name, version string) sbomComponent {
	purl := "pkg:" + packageType + "/" + name + "@" + url.QueryEscape(version)
	return sbomComponent{Ref: purl, Type: componentType, Name: name, Version: version, PackageURL: purl}
}
