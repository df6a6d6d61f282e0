& "$PSScriptRoot/run.ps1" prepackage
exit $LASTEXITCODE
