& "$PSScriptRoot/run.ps1" package
exit $LASTEXITCODE
