package attachment

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// corpus holds the expected classes for each file described in testdata/documents/README.md.
var corpus = map[string][]Class{
	// With macros.
	"SimpleMacro.doc":           {OldMacros},
	"SimpleMacro.xls":           {OldMacros},
	"SimpleMacro.ppt":           {OldMacros},
	"SimpleMacro.vsd":           {OldMacros},
	"60284.xls":                 {OldMacros, AutoMacros}, // its module's source is unreadable
	"SimpleMacro.docm":          {NewMacros},
	"SimpleMacro.xlsm":          {NewMacros},
	"testVarious.xlsb":          {NewMacros},
	"ExcelWithAttachments.xlsm": {NewMacros},
	"xlmmacro.xlsm":             {NewMacros},
	"testODTMacro.odt":          {NewMacros, SuspiciousMacros}, // Shell("calc.exe")
	"testODTMacro.fodt":         {NewMacros, SuspiciousMacros},

	// Without macros, although some appear to have them.
	"testEXCEL_macro_enabled_template.xltm": nil,
	"62629_target.xlsm":                     nil,
	"HeaderWithMacros.doc":                  nil,
	"SampleDoc.doc":                         nil,
	"SampleDoc.docx":                        nil,
	"SampleSS.xls":                          nil,
	"SampleSS.xlsx":                         nil,
	"SampleShow.pptx":                       nil,
	"Word6.doc":                             nil,
	"testOneNoteEmbeddedWordDoc.one":        nil,
	"50833.xls":                             nil,
	"ole2-embedding-2003.ppt":               nil,
	"documentProtection_readonly_no_password.docx": nil,

	// Encrypted.
	"PasswordProtected.doc":        {Encrypted},
	"xor-encryption-abc.xls":       {Encrypted},
	"Password_Protected-hello.ppt": {Encrypted},
	"protected_passtika.xlsb":      {Encrypted},
	"testZipEncrypted.zip":         {Encrypted},
	"test7Z_protected_passTika.7z": {Encrypted},
	"full_encrypted.7z":            {Encrypted},
	"rar3-comment-psw.rar":         {Encrypted},
	"rar5-psw.rar":                 {Encrypted},
	"test-documents-enc.rar":       {Encrypted},

	// Archives.
	"test-documents.7z":   nil,
	"test-documents.cab":  nil,
	"test-documents.tgz":  nil,
	"test-zip-of-zip.zip": nil,
	"rar3-subdirs.rar":    nil,
	"rar5-subdirs.rar":    nil,
}

// inspectBytes classifies and inspects one attachment, and returns all findings.
func inspectBytes(name string, content []byte) []Finding {
	a := Attachment{Names: []string{name}}
	findings, needsInspection := Classify(a, content[:min(len(content), HeadSize)])
	if !needsInspection {
		return findings
	}
	ins := NewInspector(DefaultLimits())
	ins.Inspect(a, int64(len(content)), bytes.NewReader(content))
	return append(findings, ins.Findings()...)
}

// findingClasses returns the distinct classes of findings, sorted.
func findingClasses(findings []Finding) (out []Class) {
	for _, f := range findings {
		if !slices.Contains(out, f.Class) {
			out = append(out, f.Class)
		}
	}
	slices.Sort(out)
	return out
}

func TestCorpusMatchesReadme(t *testing.T) {
	files, err := os.ReadDir("testdata/documents")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		if strings.HasSuffix(file.Name(), ".md") {
			continue
		}
		t.Run(file.Name(), func(t *testing.T) {
			want, ok := corpus[file.Name()]
			if !ok {
				t.Fatal("the table has no such file")
			}
			content, err := os.ReadFile(filepath.Join("testdata/documents", file.Name()))
			if err != nil {
				t.Fatal(err)
			}
			want = slices.Sorted(slices.Values(want))
			if findings := inspectBytes(file.Name(), content); !slices.Equal(findingClasses(findings), want) {
				t.Errorf("found %v, not %v", findings, want)
			}
		})
	}
}
