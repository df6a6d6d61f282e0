& "$PSScriptRoot/run.ps1" preprovision
exit $LASTEXITCODE
