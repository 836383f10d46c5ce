package i18n // want internal needs a README.md
