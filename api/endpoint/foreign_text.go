package endpoint

import (
	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/validation"
)

// This file matches the text of huma, whose validation errors have no type.

// isUnknownField reports whether a validation error is about a query parameter or a property that the endpoint does
// not have.
func isUnknownField(d *huma.ErrorDetail) bool {
	return d.Message == "unknown query parameter" || d.Message == validation.MsgUnexpectedProperty
}
