package attachment

import (
	"regexp"
	"slices"
	"strings"

	"bsmtpd/filter/attachment/vba"
)

// indicator is a keyword that reveals a behavior of a macro.
type indicator struct {
	class     Class
	behavior  string
	keyword   string // in its usual spelling; a leading "_" marks a name suffix, as in "_Layout"
	scope     indicatorScope
	reference string // documentation of the keyword, or refNone
}

// indicatorScope specifies where in a macro a keyword is matched.
type indicatorScope int

const (
	scopeProcedure         indicatorScope = iota // as a procedure name
	scopeProcedureOrModule                       // as a procedure name, or as the name of a module with a procedure Main
	scopeCode                                    // outside string literals, and not after a dot
	scopeMember                                  // outside string literals
	scopeAnywhere                                // anywhere, including string literals
	scopeFormula                                 // as an Excel 4 macro function
)

const (
	refVBA         = "learn.microsoft.com/en-us/office/vba/"
	refVBALanguage = refVBA + "language/reference/user-interface-help/"
	refExcel4      = "learn.microsoft.com/en-us/openspecs/office_file_formats/ms-xls/00b5dd7d-51ca-4938-b7b7-483fe0e5933b"
	refNone        = "ours"

	runsOnOpen        = "runs when the document is opened"
	runsOnClose       = "runs when the document is closed"
	runsOnNew         = "runs when a new document is created from this one"
	runsOnStartOrExit = "runs when the application starts or exits"
	runsOnDisplay     = "runs when the document is displayed"
	runsOnRecalc      = "runs when a sheet is recalculated" // which happens on opening if the sheet uses the current time

	writesFiles    = "writes or deletes files"
	accessesFiles  = "accesses files"
	copiesMacros   = "copies macros"
	startsPrograms = "starts programs"
)

// indicators lists all macro indicators. It omits keywords that legitimate order forms also use: CreateObject,
// GetObject, SaveAs, Environ and Declare.
var indicators = []indicator{
	{AutoMacros, runsOnOpen, "AutoOpen", scopeProcedureOrModule, refVBA + "word/concepts/customizing-word/auto-macros"},
	{AutoMacros, runsOnClose, "AutoClose", scopeProcedureOrModule, refVBA + "word/concepts/customizing-word/auto-macros"},
	{AutoMacros, runsOnNew, "AutoNew", scopeProcedureOrModule, refVBA + "word/concepts/customizing-word/auto-macros"},
	{AutoMacros, runsOnStartOrExit, "AutoExec", scopeProcedureOrModule, refVBA + "word/concepts/customizing-word/auto-macros"},
	{AutoMacros, runsOnStartOrExit, "AutoExit", scopeProcedureOrModule, refVBA + "word/concepts/customizing-word/auto-macros"},
	{AutoMacros, runsOnOpen, "Document_Open", scopeProcedure, refVBA + "api/word.document.open"},
	{AutoMacros, runsOnClose, "Document_Close", scopeProcedure, refVBA + "api/word.document.close(even)"},
	{AutoMacros, runsOnNew, "Document_New", scopeProcedure, refVBA + "api/word.document.new"},

	// Excel, and PowerPoint add-ins (see powerpoint/concepts/auto-macros under refVBA).
	{AutoMacros, runsOnOpen, "Auto_Open", scopeProcedure, refVBA + "api/excel.workbook.runautomacros"},
	{AutoMacros, runsOnClose, "Auto_Close", scopeProcedure, refVBA + "api/excel.workbook.runautomacros"},
	{AutoMacros, runsOnDisplay, "Auto_Activate", scopeProcedure, refVBA + "api/excel.workbook.runautomacros"},
	{AutoMacros, runsOnDisplay, "Auto_Deactivate", scopeProcedure, refVBA + "api/excel.workbook.runautomacros"},
	{AutoMacros, runsOnOpen, "Workbook_Open", scopeProcedure, refVBA + "api/excel.workbook.open"},
	{AutoMacros, runsOnClose, "Workbook_BeforeClose", scopeProcedure, refVBA + "api/excel.workbook.beforeclose"},
	{AutoMacros, runsOnDisplay, "Workbook_Activate", scopeProcedure, refVBA + "api/excel.workbook.activate(even)"},
	{AutoMacros, runsOnDisplay, "Workbook_Deactivate", scopeProcedure, refVBA + "api/excel.workbook.deactivate"},
	{AutoMacros, runsOnDisplay, "Workbook_WindowActivate", scopeProcedure, refVBA + "api/excel.workbook.windowactivate"},

	{AutoMacros, runsOnRecalc, "Workbook_SheetCalculate", scopeProcedure, refVBA + "api/excel.workbook.sheetcalculate"},
	{AutoMacros, runsOnRecalc, "Worksheet_Calculate", scopeProcedure, refVBA + "api/excel.worksheet.calculate(even)"},

	// Publisher, then Visio.
	{AutoMacros, runsOnClose, "Document_BeforeClose", scopeProcedure, refVBA + "api/publisher.document.beforeclose"},
	{AutoMacros, runsOnOpen, "Document_RunModeEntered", scopeProcedure, refVBA + "api/visio.document.runmodeentered"},
	{AutoMacros, runsOnOpen, "Document_DocumentOpened", scopeProcedure, refVBA + "api/visio.document.documentopened"},
	{AutoMacros, runsOnNew, "Document_DocumentCreated", scopeProcedure, refVBA + "api/visio.document.documentcreated"},
	{AutoMacros, runsOnClose, "Document_BeforeDocumentClose", scopeProcedure, refVBA + "api/visio.document.beforedocumentclose"},

	// Events of controls embedded in a page. Their other events require a click or keystroke.
	{AutoMacros, runsOnDisplay, "_Layout", scopeProcedure, refVBALanguage + "layout-event"},
	{AutoMacros, runsOnDisplay, "_Painted", scopeProcedure, refNone},
	{AutoMacros, runsOnDisplay, "_Painting", scopeProcedure, refNone},

	{SuspiciousMacros, writesFiles, "Kill", scopeCode, refVBALanguage + "kill-statement"},
	{SuspiciousMacros, writesFiles, "FileCopy", scopeCode, refVBALanguage + "filecopy-statement"},
	{SuspiciousMacros, writesFiles, "Open", scopeCode, refVBALanguage + "open-statement"},
	{SuspiciousMacros, writesFiles, "Put", scopeCode, refVBALanguage + "put-statement"},
	{SuspiciousMacros, writesFiles, "Name", scopeCode, refVBALanguage + "name-statement"},
	{SuspiciousMacros, writesFiles, "MkDir", scopeCode, refVBALanguage + "mkdir-statement"},
	{SuspiciousMacros, writesFiles, "RmDir", scopeCode, refVBALanguage + "rmdir-statement"},
	{SuspiciousMacros, accessesFiles, "FileSystemObject", scopeAnywhere, refVBALanguage + "filesystemobject-object"},
	{SuspiciousMacros, accessesFiles, "ADODB.Stream", scopeAnywhere, refNone},
	{SuspiciousMacros, writesFiles, "URLDownloadToFile", scopeAnywhere, refNone},

	{SuspiciousMacros, copiesMacros, "VBProject", scopeMember, refVBA + "api/excel.workbook.vbproject"},
	{SuspiciousMacros, copiesMacros, "VBComponents", scopeMember, refNone},
	{SuspiciousMacros, copiesMacros, "CodeModule", scopeMember, refNone},
	{SuspiciousMacros, copiesMacros, "OrganizerCopy", scopeMember, refVBA + "api/word.application.organizercopy"},
	{SuspiciousMacros, copiesMacros, "MacroCopy", scopeMember, refNone}, // WordBasic
	{SuspiciousMacros, copiesMacros, "StartupPath", scopeMember, refVBA + "api/excel.application.startuppath"},
	{SuspiciousMacros, copiesMacros, "XLSTART", scopeAnywhere, refNone},

	{SuspiciousMacros, startsPrograms, "Shell", scopeCode, refVBALanguage + "shell-function"},
	{SuspiciousMacros, startsPrograms, "ShellExecute", scopeMember, refNone},
	{SuspiciousMacros, startsPrograms, "WScript.Shell", scopeAnywhere, refNone},
	{SuspiciousMacros, startsPrograms, "Shell.Application", scopeAnywhere, refNone},
	{SuspiciousMacros, startsPrograms, "PowerShell", scopeAnywhere, refNone},
	{SuspiciousMacros, startsPrograms, "winmgmts", scopeAnywhere, refNone},

	{SuspiciousMacros, startsPrograms, "EXEC", scopeFormula, refExcel4},
	{SuspiciousMacros, startsPrograms, "CALL", scopeFormula, refExcel4},
	{SuspiciousMacros, startsPrograms, "REGISTER", scopeFormula, refExcel4},
	{SuspiciousMacros, writesFiles, "FWRITE", scopeFormula, refExcel4},
	{SuspiciousMacros, writesFiles, "FWRITELN", scopeFormula, refExcel4},
}

// statementPatterns holds, for each keyword that is also a common word, the pattern that a line must match for the
// keyword to count.
var statementPatterns = map[string]*regexp.Regexp{
	"Open":  regexp.MustCompile(`\bopen\b.*\bfor\s+(output|append)\b`),
	"Put":   regexp.MustCompile(`\bput\s*#?\s*\w+\s*,.*,`),
	"Name":  regexp.MustCompile(`(^|:|\b(then|else))\s*name\s+[^=\s].*\sas\s`),
	"Shell": regexp.MustCompile(`\bshell\b\s*[("\w]`),
}

// Subsets of indicators by scope. The maps are keyed by the lower-case keyword.
var (
	autoRunIndicators = indexIndicators(scopeProcedure, scopeProcedureOrModule)
	callIndicators    = indexIndicators(scopeCode, scopeMember, scopeAnywhere)
	formulaIndicators = indexIndicators(scopeFormula)
	stringIndicators  = slices.DeleteFunc(slices.Clone(indicators), func(ind indicator) bool { return ind.scope != scopeAnywhere })
)

func indexIndicators(scopes ...indicatorScope) map[string]*indicator {
	out := map[string]*indicator{}
	for _, ind := range indicators {
		if slices.Contains(scopes, ind.scope) {
			out[strings.ToLower(ind.keyword)] = &ind
		}
	}
	return out
}

// matchAutoRun returns the auto-run indicator for a procedure name, or nil if there is none. procedure must be in
// lower case.
func matchAutoRun(module, procedure string) *indicator {
	if ind := autoRunIndicators[procedure]; ind != nil {
		return ind
	}
	if ind := autoRunIndicators[strings.ToLower(module)]; ind != nil && ind.scope == scopeProcedureOrModule && procedure == "main" {
		return ind
	}
	if i := strings.LastIndexByte(procedure, '_'); i > 0 && procedure[:i] != "userform" {
		return autoRunIndicators[procedure[i:]]
	}
	return nil
}

// matchCall returns the first indicator in a line of code, or nil if there is none.
func matchCall(line vba.Line) *indicator {
	code, prevStart := line.Code, 0 // prevStart is the offset of the previous word
	var rejected []*indicator       // keywords whose statement pattern does not match this line
	for start := 0; start < len(code); start++ {
		if !isIdentChar(code[start]) {
			continue
		}
		end := start
		for end < len(code) && isIdentChar(code[end]) {
			end++
		}
		member := start > 0 && code[start-1] == '.'
		ind := callIndicators[code[start:end]]
		if member && ind == nil {
			ind = callIndicators[code[prevStart:end]] // a qualified name such as adodb.stream
		}
		if ind != nil && !(ind.scope == scopeCode && member && code[prevStart:start] != "vba.") && !slices.Contains(rejected, ind) {
			if pattern := statementPatterns[ind.keyword]; pattern == nil || pattern.MatchString(code) {
				return ind
			}
			rejected = append(rejected, ind)
		}
		prevStart, start = start, end
	}
	for _, ind := range stringIndicators {
		if line.Strings != "" && strings.Contains(line.Strings, strings.ToLower(ind.keyword)) {
			return &ind
		}
	}
	return nil
}

func isIdentChar(c byte) bool {
	return c >= 'a' && c <= 'z' || c >= '0' && c <= '9' || c == '_' || c >= 0x80
}
