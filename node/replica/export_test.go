package replica

const PromisesPerGeneration = promisesPerGeneration
